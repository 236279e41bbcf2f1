---
# Installs brokers on machines that are new in the inventory, and updates firewalls and monitoring of the others.
- name: Prepare all machines
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Configure the firewall
      ansible.builtin.import_role:
        name: lockgate.cluster.hardening
      when: hardening_enabled | default(true) | bool

    - name: Gather service facts
      ansible.builtin.service_facts:

    - name: Group machines by whether they run a broker
      ansible.builtin.group_by:
        key: "lockgate_{{ 'members' if (ansible_facts.services['lockgate.service'] | default({})).state | default('') == 'running' else 'new' }}"
      changed_when: false

- name: Install the new brokers
  hosts: lockgate_new
  become: true
  tasks:
    - name: Install and start the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker

# On all machines, so that another run completes an interrupted one.
- name: Wait for the shards of all brokers
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Install the node exporter
      ansible.builtin.import_role:
        name: lockgate.cluster.monitoring
        tasks_from: exporter
      when: groups['lockgate_monitoring'] | default([]) | length > 0

    - name: Wait until the broker has its share of the shards
      ansible.builtin.include_role:
        name: lockgate.cluster.broker
        tasks_from: settled
      when: not ansible_check_mode

- name: Update monitoring
  hosts: lockgate_monitoring
  become: true
  tasks:
    - name: Configure Prometheus
      ansible.builtin.import_role:
        name: lockgate.cluster.monitoring
