---
# --limit BROKER: replaces a single broker's data by that in the file broker_archive on its machine.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml

- name: Restore single brokers
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Refuse to restore all brokers at once
      ansible.builtin.assert:
        that: ansible_limit is defined
        fail_msg: Select the brokers to restore with --limit.
        quiet: true

    - name: Restore the archive
      ansible.builtin.include_role:
        name: lockgate.cluster.broker
        tasks_from: archive
      vars:
        broker_action: restore

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
  vars:
    summary_steps: If the archive is from another machine, run lockgate.cluster.site, so that Prometheus gets the restored CA.
