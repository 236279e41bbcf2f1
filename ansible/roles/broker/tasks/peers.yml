---
# With --limit, the firewalls of the other brokers may not know this one.
- name: Get the addresses of the brokers that are not part of this run
  lockgate.cluster.broker_facts:
  delegate_to: "{{ item }}"
  loop: "{{ broker_members | map('extract', hostvars) | rejectattr('broker_service', 'defined') | map(attribute='inventory_hostname') }}"
  register: broker_outside
  ignore_unreachable: true

- name: Check that this machine can connect to the running brokers
  ansible.builtin.wait_for:
    host: "{{ item.rsplit(':', 1)[0] | lockgate.cluster.bare_host }}"
    port: "{{ item.rsplit(':', 1)[1] }}"
    timeout: 5
    msg: >-
      {{ inventory_hostname }} cannot connect to the broker at {{ item }}, so its own broker was not started.
      {{ 'Run the playbook without --limit, so that it updates the firewalls of all brokers.' if ansible_limit is defined
         else 'Check hardening_broker_sources, broker_host and other firewalls between the machines.' }}
  loop: >-
    {{ (broker_outside.results | default([]) + broker_inside) | selectattr('active', 'defined') | selectattr('active')
       | map(attribute='running') | map(attribute='peer_address', default='') | select | reject('equalto', 'auto') }}
  vars:
    broker_inside: "{{ broker_members | map('extract', hostvars) | selectattr('broker_service', 'defined') | map(attribute='broker_service') | list }}"
