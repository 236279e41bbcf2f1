---
# Shows the status of each cluster.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml

- name: Show the status of the clusters
  hosts: lockgate_brokers
  become: true
  gather_facts: true
  tasks:
    - name: Get the status of the cluster
      ansible.builtin.include_role:
        name: lockgate.cluster.broker
        tasks_from: status

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
