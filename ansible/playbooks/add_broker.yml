---
# Installs brokers on machines that are new in the inventory, and updates firewalls and monitoring of the others.
- name: Check the inventory
  ansible.builtin.import_playbook: check_inventory.yml

- name: Check the variables for monitoring
  hosts: lockgate_monitoring
  gather_facts: false
  tasks:
    - name: Check the variables
      ansible.builtin.import_role:
        name: lockgate.cluster.monitoring
        tasks_from: check

- name: Check all machines
  hosts: lockgate_brokers
  become: true
  tasks:
    - name: Check the switch for the firewall
      ansible.builtin.assert:
        that: hardening_enabled | default(true) | lockgate.cluster.is_boolean
        fail_msg: "hardening_enabled is {{ hardening_enabled | default(true) | to_json }}: set it to true or false."
        quiet: true

    - name: Check the variables for the firewall
      ansible.builtin.import_role:
        name: lockgate.cluster.hardening
        tasks_from: check
      when: hardening_enabled | default(true) | bool

    - name: Check the variables for the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: preflight

    - name: Group machines by whether they run a broker
      ansible.builtin.group_by:
        key: "lockgate_{{ 'members' if broker_service.active and broker_service.enabled else 'new' }}"
      changed_when: false

    # The running brokers keep their settings. They only check whether the inventory still describes their cluster.
    - name: Check the inventory with the running brokers
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: check
      vars:
        broker_has_new_settings: true
      when: "'lockgate_members' in group_names"

    - name: Stop at a problem
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: verdict

- name: Install the new brokers
  hosts: "{{ 'lockgate_new' if 'lockgate_new' in groups else '!all' }}"
  become: true
  gather_facts: false
  tasks:
    - name: Install and configure the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: prepare

- name: Update the firewalls
  hosts: lockgate_brokers
  become: true
  gather_facts: false
  tasks:
    - name: Configure the firewall
      ansible.builtin.import_role:
        name: lockgate.cluster.hardening
      when: hardening_enabled | default(true) | bool

- name: Start the new brokers
  hosts: "{{ 'lockgate_new' if 'lockgate_new' in groups else '!all' }}"
  become: true
  gather_facts: false
  tasks:
    - name: Start the broker
      ansible.builtin.import_role:
        name: lockgate.cluster.broker
        tasks_from: run

# This play runs on all brokers, not only the new ones, so that a second run completes an interrupted one.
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

- name: Sum up
  ansible.builtin.import_playbook: summary.yml
