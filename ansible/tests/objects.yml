---
# The modules, on the cluster in LOCKGATE_CLUSTER. Each step runs in check mode, then changes the cluster, and then changes nothing.
- name: Manage a cluster's objects
  hosts: localhost
  gather_facts: false
  vars:
    steps:
      - {module: topic, arguments: {name: -orders, partitions: 2, config: {cleanup.policy: [compact], min.insync.replicas: 2}}}
      - {module: topic, arguments: {name: -orders, partitions: 3, config: {min.insync.replicas: null, preallocate: false}}}
      - {module: topic, arguments: {name: -orders, config: {cleanup.policy: compact}, reset_unlisted: true}}
      - {module: topic, arguments: {name: half, partitions: "{{ 4 / 2 }}", config: {retention.ms: "{{ 86400000 / 2 }}"}}}
      - module: acl
        arguments: {<<: &pii {principal: "User:a", resource_type: Topic, resource_name: pii.*}, operations: [All, Read]}
        warning: not a wildcard
      - {module: acl, arguments: {<<: *pii, operations: [All], state: absent}, warning: keeps Read}
      - {module: acl, arguments: &acl {principal: "User:a b", resource_type: Topic, resource_name: $HOME, operations: [Read, Write]}}
      - {module: acl, arguments: {<<: *acl, permission: Deny, pattern_type: Prefixed}}
      - {module: acl, arguments: {principal: "User:a b", resource_type: topic, resource_name: $HOME, operations: [WRITE], state: absent}}
      - {module: user, arguments: {name: a b, password: first größe}}
      - {module: user, arguments: {name: a b, password: second größe, keep_previous_password: true}}
      # The previous password still logs in, but is not the user's password.
      - {module: user, arguments: {name: a b, password: first größe, keep_previous_password: true}}
      - {module: user, arguments: {name: a b, keep_previous_password: false}}
      - {module: user, arguments: {name: a b, password: second größe}}
      - {module: user, arguments: {name: a b, password: second größe, mechanisms: [SCRAM-SHA-256]}}
      - {module: user, arguments: {name: a b, password: "{{ 'yes' | from_yaml }}"}, warning: Put it in quotes}
      - {module: user, arguments: {name: a b, password: "{{ '0600' | from_yaml }}"}, warning: Put it in quotes}
      - {module: user, arguments: {name: a b, state: absent}}
      - {module: quota, arguments: {user: <default>, client_id: app, rates: {producer_byte_rate: 1000, controller_mutation_rate: 0.5}}}
      - {module: quota, arguments: {user: <default>, client_id: app, rates: {producer_byte_rate: null}}}
      - {module: quota, arguments: &rate {user: <default>, client_id: app, rates: {consumer_byte_rate: 1000}}}
      - {module: quota, arguments: {<<: *rate, reset_unlisted: true}}
      - {module: quota, arguments: {user: <default>, client_id: app, state: absent}}
      - {module: schema, arguments: {subject: gone, schema: '"int"'}}
      - {module: schema, arguments: {subject: gone, state: absent, deletion_protection: false}}
      - {module: schema, arguments: &schema {subject: s, schema: {type: record, name: A, fields: []}}}
      - {module: schema, arguments: {<<: *schema, compatibility: FULL}}
      - {module: namespace, arguments: {prefix: pay., owners: [User:a], limits: {groups: 3}, rules: {retention.ms: ..5000}, exempt: [a.*]}}
      - {module: namespace, arguments: {prefix: pay., owners: [User:b], name_pattern: pay.*, owners_may_purge: true}}
      - {module: namespace, arguments: {prefix: pay., owners: [User:b], name_pattern: pay.*}}
      - module: namespace
        arguments: {prefix: pay., limits: {groups: "{{ 8 / 2 }}"}, rules: {retention.ms: "..{{ 8000 / 2 }}", cleanup.policy: [delete, compact]}}
      - {module: namespace, arguments: {prefix: pay., state: absent}}
    refusals:
      - {module: topic, arguments: {name: -orders, state: absent}, error: protected from deletion}
      - {module: topic, arguments: {name: -orders, partitions: 1}, error: cannot be reduced}
      - {module: topic, arguments: {name: -orders, config: {cleanup.policy: null}}, error: protected from losing records}
      - {module: topic, arguments: {name: new, config: {cleanup.policy: never}}, error: INVALID_CONFIG}
      - {module: topic, arguments: {name: new, config: {retention.ms: 3d}}, error: without a unit}
      - {module: user, arguments: {name: admin, state: absent}, error: protected from deletion}
      - {module: user, arguments: {name: new}, error: needs a password}
      - {module: schema, arguments: {subject: s, schema: '"int"'}, error: cannot be read as}
      - {module: schema, arguments: {subject: s, state: absent}, error: protected from deletion}
  tasks:
    - name: Run each step
      ansible.builtin.include_tasks: object_step.yml
      loop: "{{ steps }}"
      loop_control:
        loop_var: step
        label: "{{ step.module }}"

    - name: Produce a record
      ansible.builtin.command:
        cmd: lockgate produce -K ":" -- -orders
        stdin: key:value
      changed_when: true

    - name: Try what the modules refuse
      ansible.builtin.include_tasks: object_refusal.yml
      loop: "{{ refusals }}"
      loop_control:
        loop_var: step

    - name: Check a schema whose import an earlier task would register
      lockgate.cluster.schema:
        subject: importing
        type: PROTOBUF
        schema: syntax = "proto3"; import "b.proto"; message A { B b = 1; }
        references: ["b.proto={{ item }}"]
      check_mode: true
      loop: [missing, s@2]
      register: importing
      failed_when: importing is not changed

    - name: Read the cluster
      lockgate.cluster.info:
        gather: [status, topics, acls, users, quotas, subjects, namespaces, groups, mirrors]
      register: cluster

    - name: Check what is left
      ansible.builtin.assert:
        that:
          - cluster.topics | selectattr('name', 'eq', '-orders') | map(attribute='partitions') | map('length') | list == [3]
          - cluster.acls | map(attribute='operation') | sort == ['Read', 'Read', 'Read', 'Write']
          - cluster.users | length == 2 and cluster.subjects == ['s'] and cluster.quotas + cluster.namespaces == []

    - name: Check the deletion of the user that logs in
      lockgate.cluster.user: {name: admin, state: absent, deletion_protection: false}
      check_mode: true
      register: own
      failed_when: "'logs in as admin' not in own.notices | join"
