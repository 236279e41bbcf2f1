---
# Waits until the broker is ready and has its share of the shards, so that the next one can be stopped.
- name: Wait until the broker is ready
  ansible.builtin.include_tasks: ready.yml

- name: Wait until the shards are balanced
  ansible.builtin.command: >-
    {{ broker_lockgate }} cluster status --wait-balanced
    --brokers {{ broker_members | length }} --timeout {{ broker_ready_timeout | int }}
  changed_when: false
  when: broker_cluster_url is truthy or broker_service.running.peer_address | default('') is truthy
