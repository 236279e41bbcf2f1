---
# Installs Kafka Connect's workers, or changes them. One is restarted at a time, so that the others keep its tasks running.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml

- name: Check that the inventory has workers
  hosts: localhost:all
  gather_facts: false
  become: false
  tasks:
    - name: Check the group  # noqa: run-once[task]
      ansible.builtin.assert:
        that: groups['lockgate_connect'] | default([]) | length > 0
        fail_msg: The inventory has no hosts in the group lockgate_connect.
        quiet: true
      run_once: true

- name: Install the workers
  hosts: lockgate_connect
  become: true
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Install, configure and start the worker
      ansible.builtin.import_role:
        name: lockgate.cluster.connect

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
