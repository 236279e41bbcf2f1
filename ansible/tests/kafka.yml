---
# The modules on Apache Kafka, through a listener without logins. The one at sasl_address has SCRAM.
- name: Manage the objects of Apache Kafka
  hosts: localhost
  gather_facts: false
  vars:
    login: &login {bootstrap_servers: ["SASL_PLAINTEXT://{{ sasl_address }}"], sasl_username: boss, sasl_password: second-secret}
    own: &own {principal: "User:boss", resource_type: Topic, operations: [Read]}
    steps:
      - {module: topic, arguments: {topics: [{name: app.a}, {name: app.b}], replication_factor: 1}}
      - {module: topic, arguments: {name: app.a, partitions: 8, replication_factor: 3}, warning: keeps its replication factor of 1}
      - {module: topic, arguments: {topics: [{name: app.a, partitions: 9}], remove_unlisted: true, prefix: app., deletion_protection: false}}
      - {module: acl, arguments: {<<: *own, acls: [{resource_name: app.a}]}}
      - {module: acl, arguments: {<<: [*own, *login], acls: [{resource_name: app.b}], remove_unlisted: true, prefix: app.}}
      - {module: user, arguments: {<<: *login, name: other, password: third-secret}}
  tasks:
    - name: Create a user
      ansible.builtin.include_tasks: object_step.yml
      vars:
        step: {module: user, arguments: {name: boss, password: first-secret}}

    - name: Set a password that cannot be compared
      lockgate.cluster.user: {name: boss, password: second-secret}
      register: user
      failed_when: "'without a report of a change' not in user.notices | join"

    - name: Run each step
      ansible.builtin.include_tasks: object_step.yml
      loop: "{{ steps }}"
      loop_control: {loop_var: step}

    - name: Ask for more replicas than there are brokers
      ansible.builtin.include_tasks: object_refusal.yml
      loop:
        - {module: topic, arguments: {name: never, replication_factor: 2}, error: INVALID_REPLICATION_FACTOR}
        - {module: topic, arguments: {topics: [{name: never}], replication_factor: 2}, error: INVALID_REPLICATION_FACTOR}
      loop_control: {loop_var: step}

    - name: Read the cluster
      lockgate.cluster.info:
        gather: [status, topics, acls, users, quotas, subjects, namespaces, groups, mirrors, topic_configs, lag]
      register: cluster
      failed_when: cluster.topics | map(attribute='name') | list != ['app.a'] or cluster.acls | length != 2
