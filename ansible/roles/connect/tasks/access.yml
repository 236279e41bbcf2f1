---
- name: Give the workers access to the cluster
  delegate_to: "{{ connect_broker }}"
  # The workers take turns, because they would otherwise create the same topics at the same time.
  throttle: 1
  block:
    - name: Create the user
      lockgate.cluster.user:
        name: "{{ connect_user }}"
        password: "{{ connect_password }}"

    # The role creates these topics, so that the workers need no right to create topics.
    - name: Create the workers' topics
      lockgate.cluster.topic:
        name: "{{ connect_group }}-{{ item }}"
        partitions: "{{ 1 if item == 'configs' else omit }}"
        config: {cleanup.policy: compact}
      loop: "{{ connect_topics.values() | list }}"

    - name: Allow the workers' topics
      lockgate.cluster.acl:
        principal: User:{{ connect_user }}
        resource_type: Topic
        resource_name: "{{ connect_group }}-{{ item }}"
        operations: [Read, Write, DescribeConfigs]
      loop: "{{ connect_topics.values() | list }}"

    - name: Allow the workers' group
      lockgate.cluster.acl:
        principal: User:{{ connect_user }}
        resource_type: Group
        resource_name: "{{ connect_group }}"
        operations: [Read]

    # Each item is a list of a name prefix, a resource type and an operation.
    - name: Allow the connectors' topics and groups
      lockgate.cluster.acl:
        principal: User:{{ connect_user }}
        resource_type: "{{ item[1] }}"
        resource_name: "{{ item[0] }}"
        pattern_type: Prefixed
        operations: ["{{ item[2] }}"]
      loop: >-
        {{ connect_source_prefixes | lockgate.cluster.as_list | product(['Topic'], ['Write']) | map('list') | list
           + connect_sink_prefixes | lockgate.cluster.as_list | product(['Topic'], ['Read']) | map('list') | list
           + ([['connect-', 'Group', 'Read']] if connect_sink_prefixes | lockgate.cluster.as_list else []) }}

    - name: Set the right to create the sources' topics
      lockgate.cluster.acl:
        principal: User:{{ connect_user }}
        resource_type: Topic
        resource_name: "{{ item }}"
        pattern_type: Prefixed
        operations: [Create]
        state: "{{ 'present' if connect_create_topics | bool else 'absent' }}"
      loop: "{{ connect_source_prefixes | lockgate.cluster.as_list }}"
      when: connect_create_topics is defined

    - name: Get the addresses and the CA of the cluster
      lockgate.cluster.info:
        gather: []
        client_config_for: "{{ connect_user }}"
      register: connect_cluster
