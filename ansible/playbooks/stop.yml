---
# Stops and disables all brokers at once, as before a restore. `site` starts them again.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml

- name: Stop the brokers
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Stop the broker
      ansible.builtin.include_role:
        name: lockgate.cluster.broker
        tasks_from: stop

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
  vars:
    summary_stops_brokers: true
    summary_steps: The brokers and the scheduled copy are stopped. lockgate.cluster.site starts them again.
