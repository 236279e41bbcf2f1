---
# Open connections survive any of these settings, so only a new connection shows that the settings lock no one out.
- name: Apply the settings until a timer reverts them
  lockgate.cluster.hardening_trial:
    state: started
    rules:
      path: "{{ hardening_rules }}"
      content: "{{ lookup('ansible.builtin.template', 'nftables.conf.j2') }}"
    sysctl:
      path: "{{ hardening_sysctl_file }}"
      content: "{{ lookup('ansible.builtin.file', role_path ~ '/files/sysctl.conf', rstrip=false) }}"
    sshd: "{{ hardening_sshd_settings if hardening_sshd.stat.exists else omit }}"
    ssh_unit: "{{ hardening_ssh_unit }}"
  vars:
    hardening_sshd_settings:
      path: "{{ hardening_sshd_file }}"
      content: "{{ lookup('ansible.builtin.file', role_path ~ '/files/sshd.conf', rstrip=false) }}"
  register: hardening_trial

- name: Confirm or revert the settings  # noqa: no-handler
  when: hardening_trial is changed
  block:
    - name: Get the arguments for ssh
      ansible.builtin.set_fact:
        hardening_ssh_arguments: "{{ lookup('ansible.builtin.config', 'ssh_extra_args', plugin_type='connection', plugin_name='ssh') }}"

    - name: Open a new connection
      lockgate.cluster.ssh_connection:
      vars:
        # Bypasses the shared connection, which stays open to revert the settings.
        ansible_ssh_extra_args: "{{ hardening_ssh_arguments | default('', true) }} -S none"  # noqa: var-naming[no-role-prefix]
        # The server accepts no connections for a moment while it reloads.
        ansible_ssh_retries: 1  # noqa: var-naming[no-role-prefix]
      register: hardening_new_connection
      ignore_unreachable: true

    - name: Keep the settings if the connection succeeded, and otherwise revert them
      lockgate.cluster.hardening_trial:
        state: "{{ 'reverted' if hardening_new_connection is unreachable else 'confirmed' }}"
      ignore_unreachable: "{{ hardening_new_connection is unreachable }}"

    - name: Refuse settings that lock Ansible out
      ansible.builtin.assert:
        that: hardening_new_connection is reachable
        fail_msg: >-
          A new SSH connection to {{ inventory_hostname }} failed with the new firewall and SSH settings, so they are reverted, at
          the latest in two minutes. Check hardening_ssh_port and hardening_ssh_sources, and that ssh logs in with one of the first
          four keys that it offers. {{ hardening_new_connection.msg | default('') }}
        quiet: true

    - name: Warn if the connection was not a new one
      ansible.builtin.debug:
        msg: >-
          Ansible reused its connection to {{ inventory_hostname }}, so a new login was not tested. Test it before you log out, and
          do not set ansible_ssh_extra_args with -e.
      when:
        - hardening_connection.client_port is defined
        - hardening_connection.client_port == hardening_new_connection.client_port | default(0)
