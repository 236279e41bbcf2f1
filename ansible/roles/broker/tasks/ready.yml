---
- name: Wait until the broker is ready
  lockgate.cluster.broker_ready:
    timeout: "{{ broker_ready_timeout | int }}"
  register: broker_service
