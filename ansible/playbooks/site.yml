---
# Installs brokers, firewalls and monitoring on machines that have only SSH. Repeated runs change nothing.
- name: Install the brokers
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Configure the firewall
      ansible.builtin.import_role:
        name: lockgate.cluster.hardening
      when: hardening_enabled | default(true) | bool
      tags: [harden]

    - name: Install and start the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker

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
