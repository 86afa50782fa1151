# A Chaos Toolkit experiment. docs/operate/chaos.md describes its variables and how to run it.
title: A fault in each broker in turn loses no record
description: Runs `cairn chaos run`, which checks that the cluster is safe to disturb before each fault and heals the fault afterwards.

configuration:
  brokers: {type: env, key: CAIRN_BROKER}
  inject: {type: env, key: CHAOS_INJECT}
  heal: {type: env, key: CHAOS_HEAL}
  # Chaos Toolkit ignores the exit status of an action, so a step that fails creates this file.
  failure_file: cairn-chaos.failed

steady-state-hypothesis:
  title: The cluster is healthy
  probes:
    - name: no-step-has-failed
      type: probe
      tolerance: 0
      provider:
        type: process
        path: test
        arguments: ["!", -e, "${failure_file}"]
    - name: cluster-is-healthy
      type: probe
      tolerance: 0
      provider:
        type: process
        path: cairn
        arguments: [--broker, "${brokers}", cluster, health, --wait, 2m]

method:
  - name: disturb-each-broker
    type: action
    provider:
      type: process
      path: sh
      arguments:
        - -c
        - cairn --broker "$1" --output json chaos run --inject "$2" --heal "$3" || touch "$4"
        - sh
        - "${brokers}"
        - "${inject}"
        - "${heal}"
        - "${failure_file}"

rollbacks:
  - name: remove-the-failure-file
    type: action
    provider:
      type: process
      path: rm
      arguments: [-f, "${failure_file}"]
