---
# Writes each single broker's data folder to the file broker_archive on its machine.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml

- name: Back up single brokers
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Write the archive
      ansible.builtin.include_role:
        name: lockgate.cluster.broker
        tasks_from: archive
      vars:
        broker_action: backup

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
  vars:
    summary_steps: Copy {{ broker_archive }} and its .sha256 to another machine.
