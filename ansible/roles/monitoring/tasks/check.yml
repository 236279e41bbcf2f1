---
- name: Check that the brokers' metrics are accessible from other machines
  ansible.builtin.assert:
    that: hostvars[item].broker_metrics_token | default('') is truthy
    fail_msg: "{{ item }} has no broker_metrics_token, so other machines cannot read its metrics. Set one for all hosts."
    quiet: true
  loop: "{{ monitoring_brokers }}"

- name: Check that the receiver is a dictionary
  ansible.builtin.assert:
    that: monitoring_receiver is mapping
    fail_msg: >-
      monitoring_receiver has to be a dictionary, and values of -e name=value are strings. Use JSON:
      -e '{"monitoring_receiver": {"webhook_configs": […]} }'
    quiet: true

- name: Check the retention
  ansible.builtin.assert:
    that: monitoring_retention | string is match('(0|([0-9]+(y|w|d|h|m|s|ms))+)$')
    fail_msg: "monitoring_retention is {{ monitoring_retention | to_json }}: set it to a duration with a unit, such as 30d."
    quiet: true

- name: Check the switch for Grafana
  ansible.builtin.assert:
    that: monitoring_grafana | lockgate.cluster.is_boolean
    fail_msg: "monitoring_grafana is {{ monitoring_grafana | to_json }}: set it to true or false."
    quiet: true

- name: Note whether alerts reach anyone
  ansible.builtin.set_fact:
    monitoring_is_silent: "{{ monitoring_receiver is falsy }}"
