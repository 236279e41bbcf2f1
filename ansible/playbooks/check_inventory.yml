---
# The first step of all other playbooks. Ansible itself skips a play without hosts, and ends with status 0.
- name: Check the inventory
  # localhost stands in for an empty inventory. No machine is contacted.
  hosts: localhost:all
  gather_facts: false
  become: false
  tags: [always]
  tasks:
    - name: Check that the inventory has brokers  # noqa: run-once[task]
      ansible.builtin.assert:
        that: groups['lockgate_brokers'] | default([]) | length > 0 or monitoring_only
        fail_msg: >-
          The inventory has no hosts in the group lockgate_brokers. Its groups are {{ groups | list | sort | join(', ') }}. Put the
          brokers into lockgate_brokers, or make their group one of its children. The monitoring machine belongs into lockgate_monitoring.
        quiet: true
      vars:
        monitoring_only: "{{ monitoring_suffices | default(false) and groups['lockgate_monitoring'] | default([]) | length > 0 }}"
      run_once: true

    - name: Warn about monitoring without brokers  # noqa: run-once[task]
      ansible.builtin.debug:
        msg: The inventory has no hosts in the group lockgate_brokers, so no broker is installed or monitored.
      when: groups['lockgate_brokers'] | default([]) | length == 0
      run_once: true
