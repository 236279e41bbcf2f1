---
# Follows check.yml. A problem on one machine stops the playbook on all, since their settings belong together.
- name: Refuse a change that does harm, or with which the broker would not work
  ansible.builtin.assert:
    that: broker_check.rc == 0 and broker_problems | length == 0
    fail_msg: "{{ broker_problems or [broker_check.stderr] }}"
    quiet: true
  vars:
    broker_problems: "{{ broker_check.stdout_lines | select('match', 'problem: ') | map('regex_replace', '^problem: ', '') | list }}"
  any_errors_fatal: true
  when: broker_check.rc is defined
