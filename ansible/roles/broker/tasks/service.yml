---
- name: Get the state of the service and the settings that are in effect
  lockgate.cluster.broker_facts:
  register: broker_service
