---
# Installs brokers, firewalls and monitoring on machines that have only SSH. Repeated runs change nothing.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml
  vars:
    monitoring_suffices: true

- name: Check the variables for monitoring
  hosts: lockgate_monitoring
  gather_facts: false
  tasks:
    - name: Check the variables
      ansible.builtin.import_role:
        name: lockgate.cluster.monitoring
        tasks_from: check

- name: Install the brokers
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Check the switch for the firewall
      ansible.builtin.assert:
        that: hardening_enabled | default(true) | lockgate.cluster.is_boolean
        fail_msg: "hardening_enabled is {{ hardening_enabled | default(true) | to_json }}: set it to true or false."
        quiet: true
      tags: [harden]

    - name: Check the variables for the firewall
      ansible.builtin.import_role:
        name: lockgate.cluster.hardening
        tasks_from: check
      when: hardening_enabled | default(true) | bool

    - name: Check the variables for the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: preflight

    # This comes before the firewall, so that no rules change if the broker refuses its settings.
    - name: Install and configure the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: prepare

    - name: Configure the firewall
      ansible.builtin.import_role:
        name: lockgate.cluster.hardening
      when: hardening_enabled | default(true) | bool
      tags: [harden]

    - name: Start the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: run

    - name: Install the node exporter
      ansible.builtin.import_role:
        name: lockgate.cluster.monitoring
        tasks_from: exporter
      when: groups['lockgate_monitoring'] | default([]) | length > 0

- name: Install monitoring
  hosts: lockgate_monitoring
  become: true
  tasks:
    - name: Configure Prometheus
      ansible.builtin.import_role:
        name: lockgate.cluster.monitoring

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
