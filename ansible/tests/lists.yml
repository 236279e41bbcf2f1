---
# Lists of topics and ACLs, on the cluster that the test has filled.
- name: Manage lists
  hosts: localhost
  gather_facts: false
  vars:
    removal: &removal {remove_unlisted: true, prefix: app.}
    reader: &reader {principal: "User:new", resource_type: Topic, operations: [Read]}
    owner: &owner {program: lockgate-as-owner}
    refusals:
      - {module: topic, arguments: {topics: [&never {name: never}, {name: bad, config: {retention.ms: long}}]}, error: INVALID_CONFIG}
      - {module: topic, arguments: {topics: [*never, {name: app.kept, config: {retention.ms: long}}]}, error: INVALID_CONFIG}
      - {module: topic, arguments: {topics: [*never, {name: app.kept, partitions: 1}]}, error: cannot be reduced}
      - {module: topic, arguments: {topics: [*never, {name: app.kept, state: absent}]}, error: protected from deletion}
      - {module: topic, arguments: {topics: [*never, *never]}, error: listed twice}
      - {module: topic, arguments: {topics: [*never, {partitions: 1}]}, error: needs a name}
      - {module: topic, arguments: &reset {name: app.kept, config: {retention.ms: "{{ none }}"}}, error: losing records}
      - {module: topic, arguments: {name: app.kept, config: {retention.ms: ""}}, error: INVALID_CONFIG}
      - {module: topic, arguments: {topics: [*never, *reset]}, error: losing records}
      - {module: topic, arguments: &typo {name: app.kept, config: {retention.ms: 7}}, error: 'confirm_record_loss: {retention.ms: "7"}'}
      - {module: topic, arguments: {topics: [*typo], confirm_record_loss: {retention.ms: 70}}, error: losing records}
      - {module: topic, arguments: {<<: *typo, confirm_record_loss: {retention: 7}}, error: unknown key}
      - {module: topic, arguments: {<<: *removal, topics: [*reset], deletion_protection: false}, error: losing records}
      - {module: topic, arguments: {<<: *removal, topics: [*never]}, error: protected from deletion}
      - {module: topic, arguments: {<<: *removal, topics: [], deletion_protection: false}, error: neither may be empty}
      - {module: topic, arguments: {remove_unlisted: true, prefix: "", topics: [*never], deletion_protection: false}, error: neither may be empty}
      - {module: topic, arguments: {<<: *removal, topics: [{name: kept}, {name: old}], deletion_protection: false}, error: write them in full}
      - {module: acl, arguments: {<<: [*removal, *reader], acls: [{resource_name: kept}]}, error: write them in full}
      - {module: topic, arguments: {topics: [*never, {name: app.kept}], reset_unlisted: true}, error: losing records}
      - {module: topic, arguments: {name: app.kept, reset_unlisted: true}, error: losing records}
      - {module: acl, arguments: {<<: [*removal, *reader], acls: [{resource_name: app.a, operations: []}]}, error: at least one object}
      - {module: acl, arguments: {<<: *reader, acls: [{resource_name: never}, {resource_name: a, principal: bob}]}, error: "TYPE:NAME"}
      - {module: acl, arguments: {<<: *reader, acls: [{resource_name: never}, {host: "*"}]}, error: needs resource_name}
      - {module: acl, arguments: {<<: *reader, resource_name: never, acls: [{}, {host: a.example}]}, error: neither an IP address}
      - {module: acl, arguments: {<<: *reader, resource_name: never, acls: [{}, {resource_type: Cluster}]}, error: no such operation}
      - module: topic
        arguments: {<<: *owner, topics: [{name: own.never}, {name: own.kept, state: absent, deletion_protection: false}]}
        error: "Delete is missing for: own.kept"
      - {module: acl, arguments: {<<: [*owner, *reader], acls: [{resource_name: own.never}, {resource_name: a}]}, error: needs Alter}
      - {module: acl, arguments: {<<: [*owner, *reader], resource_name: own.never, acls: [{}, {permission: Deny}]}, error: needs Alter}
      - {module: acl, arguments: {<<: *reader, acls: [{resource_name: pii.*, permission: Deny}]}, error: denies nothing}
      - {module: acl, arguments: {<<: *reader, resource_name: pii.*, permission: Deny}, error: denies nothing}
      - {module: acl, arguments: {<<: *reader, principal: "User:admin", resource_name: pii, permission: Deny}, error: is a super user}
    steps:
      - {module: acl, arguments: {<<: [*owner, *reader], acls: [{resource_name: own.kept}]}}
      - module: topic
        arguments: {config: {retention.ms: "{{ 86400000 / 2 }}"}, topics: [{name: a, config: {min.insync.replicas: 2}}, {name: b}]}
      - module: topic
        arguments: {topics: [{name: a, partitions: 9, config: {retention.ms: null}}, {name: b, state: absent, deletion_protection: false}]}
      - {module: topic, arguments: {topics: [{name: a}], reset_unlisted: true}}
      - {module: topic, arguments: {topics: [{name: b}]}, warning: topic restore b}
      - module: topic
        arguments: {topics: [{name: app.kept, config: {cleanup.policy: [compact, delete]}, confirm_record_loss: {cleanup.policy: compact}}]}
        warning: compaction keeps
      - {module: topic, arguments: {topics: [{name: app.kept, partitions: 3}]}, warning: key}
      - {module: topic, arguments: {name: app.kept, partitions: 4}, warning: key}
      - {module: topic, arguments: {<<: *removal, topics: [{name: app.kept}], deletion_protection: false}, warning: removes app.old}
      - {module: acl, arguments: {<<: *reader, acls: [{resource_name: pii.*}]}, warning: not a wildcard}
      - {module: acl, arguments: {<<: *reader, acls: [{resource_name: a, operations: [ALL, read], pattern_type: literal}]}}
      - {module: acl, arguments: {<<: *reader, state: absent, acls: [{resource_name: a, operations: [All]}]}, warning: "stays: Allow Read"}
      - {module: acl, arguments: {<<: [*removal, *reader], acls: [{resource_name: app.kept}]}, warning: "to User:old"}
  tasks:
    - name: Read the cluster
      lockgate.cluster.info: &read {gather: [topics, acls, topic_configs, lag]}
      register: before

    - name: Try what the modules refuse
      ansible.builtin.include_tasks: object_refusal.yml
      loop: "{{ refusals }}"
      loop_control: {loop_var: step}

    - name: Run each step
      ansible.builtin.include_tasks: object_step.yml
      loop: "{{ steps }}"
      loop_control: {loop_var: step}

    - name: Read the cluster again
      lockgate.cluster.info: *read
      register: after

    - name: Check what has come and gone
      ansible.builtin.assert:
        that:
          - before.topic_configs | list | symmetric_difference(after.topic_configs | list) | sort == ['a', 'app.old', 'app.old-retry-0', 'b']
          - after.topic_configs.a == {} and after.topic_configs['app.kept']['retention.ms'] == '-1'
          - after.lag.behind.total == 1
          - before.acls | reject('in', after.acls) | map(attribute='principal') | list == ['User:old']
          - after.acls | reject('in', before.acls) | map(attribute='resource_name') | sort == ['a', 'app.kept', 'own.kept', 'pii.*']
