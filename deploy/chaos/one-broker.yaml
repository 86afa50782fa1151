# A Chaos Toolkit experiment. docs/operate/chaos.md describes its variables and how to run it.
title: A fault in one broker loses no record
description: Injects and heals one fault while `cairn verify cluster` produces and consumes.

configuration:
  brokers: {type: env, key: CAIRN_BROKER}
  broker_url: {type: env, key: CHAOS_BROKER_URL}
  inject: {type: env, key: CHAOS_INJECT}
  heal: {type: env, key: CHAOS_HEAL}
  # Chaos Toolkit ignores the exit status of an action, so a step that fails creates this file.
  failure_file: cairn-chaos.failed

steady-state-hypothesis:
  title: The cluster is healthy and can spare the broker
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
    - name: broker-is-safe-to-stop
      type: probe
      tolerance: 200
      provider:
        type: http
        url: "${broker_url}/safe-to-stop"
        timeout: 15

method:
  - name: run-the-checker
    type: action
    background: true
    provider:
      type: process
      path: sh
      arguments: [-c, 'cairn --broker "$1" verify cluster --duration 40s --rate 200 || touch "$2"', sh, "${brokers}", "${failure_file}"]
  - name: inject-the-fault
    type: action
    pauses: {before: 10, after: 15}
    provider:
      type: process
      path: sh
      arguments: [-c, 'sh -c "$1" || touch "$2"', sh, "${inject}", "${failure_file}"]
  - name: heal-the-fault
    type: action
    provider:
      type: process
      path: sh
      arguments: [-c, 'sh -c "$1" || touch "$2"', sh, "${heal}", "${failure_file}"]

rollbacks:
  - name: heal-after-an-interruption
    type: action
    provider:
      type: process
      path: sh
      arguments: [-c, "${heal}"]
  - name: remove-the-failure-file
    type: action
    provider:
      type: process
      path: rm
      arguments: [-f, "${failure_file}"]
