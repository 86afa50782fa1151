# A template for Zabbix 6.0. Link it to one host for each broker, and set the host's macro {$CAIRN.URL}.
zabbix_export:
  version: '6.0'
  groups:
    - uuid: a14c8ac1df8b4ecc9a823184a200c0a6
      name: Templates/Cairn
  templates:
    - uuid: 1bfd442540be484c9d338deedb224d58
      template: Cairn by HTTP
      name: Cairn by HTTP
      description: 'Monitors one Cairn broker through /metrics. See docs/operate/monitoring.md.'
      groups:
        - name: Templates/Cairn
      macros:
        - {macro: '{$CAIRN.URL}', value: 'http://127.0.0.1:9644', description: 'URL of the HTTP listener of the broker'}
        - {macro: '{$CAIRN.INTERVAL}', value: 30s, description: 'Time between scrapes, at most 1m'}
        - {macro: '{$CAIRN.DISK.FREE.MIN}', value: '10', description: 'Least free disk space, in percent'}
        - {macro: '{$CAIRN.LAG.MAX}', value: 10m, description: 'Greatest consumer lag. The context is the name of the group'}
      items:
        - uuid: e0777f518c7844d8bef0f1e64bfc615c
          name: 'Metrics'
          key: cairn.metrics
          type: HTTP_AGENT
          url: '{$CAIRN.URL}/metrics'
          query_fields:
            - {name: partitions, value: 'false'}
          headers:
            - {name: Accept, value: text/plain}
          delay: '{$CAIRN.INTERVAL}'
          timeout: 10s
          history: '0'
          trends: '0'
          value_type: TEXT
        - uuid: 6b248709f86c440f91000851b1e285b2
          name: 'Ready'
          key: 'cairn.ready'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_ready', value, '']
          triggers:
            - uuid: c408e4040f334cb380a644aef0e2cbc8
              name: 'Cairn: the broker does not respond'
              expression: 'nodata(/Cairn by HTTP/cairn.ready,2m)=1'
              priority: AVERAGE
              description: 'See docs/operate/runbook.md#scrape-failed'
        - uuid: 37e681da081b4170b6e0951ecef6777d
          name: 'Is the controller'
          key: 'cairn.controller'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_controller_active', value, '']
        - uuid: 7b215915b6664b2aaca27ef7075de9be
          name: 'Quorum contact'
          key: 'cairn.quorum_contact'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_quorum_contact', value, '']
          triggers:
            - uuid: 3bf77f577c7e4544a7270296a64473a4
              name: 'Cairn: the broker cannot reach the metadata quorum'
              expression: 'max(/Cairn by HTTP/cairn.quorum_contact,#3)=0'
              priority: HIGH
              description: 'See docs/operate/runbook.md#quorum-lost'
        - uuid: 3d0096f628b848f7a70ca5985b077418
          name: 'Live brokers'
          key: 'cairn.brokers.live'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_brokers{state="live"}', value, '']
        - uuid: 387d94046ef94a6d85700f0631c274e9
          name: 'Fenced brokers'
          key: 'cairn.brokers.fenced'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_brokers{state="fenced"}', value, '']
        - uuid: f9f4168163024a40a2e554f3681228cf
          name: 'Offline partitions'
          key: 'cairn.partitions.offline'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_partitions_offline', value, '']
        - uuid: 2523cea3d205495e804e1e625653f636
          name: 'Partitions under min.insync.replicas'
          key: 'cairn.partitions.under_min_isr'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_partitions_under_min_isr', value, '']
        - uuid: e5e3eb9b14cc4a4cac48222fd2ea4a28
          name: 'Under-replicated partitions'
          key: 'cairn.partitions.under_replicated'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_partitions_under_replicated', value, '']
        - uuid: fc581a56d986407cb305bb579b726ad0
          name: 'Loss events'
          key: 'cairn.loss_events'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_loss_events', value, '']
        - uuid: 0b38d69503264bb597489c62ca93408b
          name: 'Partitions led'
          key: 'cairn.partitions.led'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_leader_partitions', value, '']
        - uuid: d4b3068bf7aa4d89a37101ac2bd9e481
          name: 'Records produced per second'
          key: 'cairn.produce.records'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          value_type: FLOAT
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_produce_records_total', value, '']
            - type: CHANGE_PER_SECOND
              parameters: ['']
        - uuid: ebc02d88e42740f9a5d2190a68824001
          name: 'Bytes produced per second'
          key: 'cairn.produce.bytes'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          value_type: FLOAT
          units: Bps
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_produce_bytes_total', value, '']
            - type: CHANGE_PER_SECOND
              parameters: ['']
        - uuid: 564b4ba126f44e2c984f2b55004f599c
          name: 'Bytes fetched per second'
          key: 'cairn.fetch.bytes'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          value_type: FLOAT
          units: Bps
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_fetch_bytes_total', value, '']
            - type: CHANGE_PER_SECOND
              parameters: ['']
        - uuid: 33d8c54cb0eb403da38dea01202a834d
          name: 'Connections'
          key: 'cairn.connections'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_connections', value, '']
        - uuid: ebcdd2fb81ca442e97e3ba61a5d566b0
          name: 'Data directory accepts appends'
          key: 'cairn.disk.healthy'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_directory_healthy', value, '']
          triggers:
            - uuid: b8d00f09b9b0423aa9e97a39d79fde37
              name: 'Cairn: the data directory accepts no appends'
              expression: 'last(/Cairn by HTTP/cairn.disk.healthy)=0'
              priority: HIGH
              description: 'See docs/operate/runbook.md#disk-failed'
        - uuid: 75baccd4203f4d2884dcab12bdb560f6
          name: 'Disk size'
          key: 'cairn.disk.size'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          units: B
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_directory_size_bytes', value, '']
        - uuid: febc59a65b614bc6a757acc150641488
          name: 'Free disk space'
          key: 'cairn.disk.free'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          units: B
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_directory_free_bytes', value, '']
        - uuid: 09bb36b5821742238213fed75297b103
          name: 'Corrupt record ranges'
          key: 'cairn.disk.corrupt_ranges'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_damaged_ranges', value, '']
          triggers:
            - uuid: 756542ee027a4e719bea604c1e024b1b
              name: 'Cairn: the disk has corrupt records'
              expression: 'min(/Cairn by HTTP/cairn.disk.corrupt_ranges,#3)>0'
              priority: HIGH
              description: 'See docs/operate/runbook.md#disk-corrupt'
        - uuid: 3d977492a6af41c2a641803b1bfe86b1
          name: 'Age of the running sync'
          key: 'cairn.disk.sync_age'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          value_type: FLOAT
          units: s
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['cairn_fsync_in_flight_seconds', value, '']
          triggers:
            - uuid: 9d8604b06301461c865335b437782fbb
              name: 'Cairn: the disk hangs'
              expression: 'last(/Cairn by HTTP/cairn.disk.sync_age)>10'
              priority: HIGH
              description: 'See docs/operate/runbook.md#disk-slow'
        - uuid: 4d876da732bc47e8afe47d2ac4beb4d5
          name: 'Resident memory'
          key: 'cairn.memory'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          units: B
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['process_resident_memory_bytes', value, '']
        - uuid: be1adc59a1c346e5ae8c7eb603c0dada
          name: 'CPU cores in use'
          key: 'cairn.cpu'
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          value_type: FLOAT
          preprocessing:
            - type: PROMETHEUS_PATTERN
              parameters: ['process_cpu_seconds_total', value, '']
            - type: CHANGE_PER_SECOND
              parameters: ['']
      discovery_rules:
        - uuid: 7a4de800f0c44527a7b8ef9d903c5503
          name: 'Consumer groups that this broker coordinates'
          key: cairn.groups
          type: DEPENDENT
          delay: '0'
          master_item: {key: cairn.metrics}
          lifetime: 1d
          preprocessing:
            - type: PROMETHEUS_TO_JSON
              parameters: [cairn_group_lag_records]
          lld_macro_paths:
            - {lld_macro: '{#GROUP}', path: $.labels.group}
            - {lld_macro: '{#TOPIC}', path: $.labels.topic}
          item_prototypes:
            - uuid: 2d76ff02997149a0a0406950f0203b8f
              name: 'Lag of {#GROUP} in {#TOPIC}, records'
              key: 'cairn.group.lag_records["{#GROUP}","{#TOPIC}"]'
              type: DEPENDENT
              delay: '0'
              master_item: {key: cairn.metrics}
              preprocessing:
                - type: PROMETHEUS_PATTERN
                  parameters: ['cairn_group_lag_records{group="{#GROUP}",topic="{#TOPIC}"}', value, '']
                  error_handler: DISCARD_VALUE
            - uuid: c4e1d383c9eb4b3788d0f88affd37808
              name: 'Lag of {#GROUP} in {#TOPIC}, seconds'
              key: 'cairn.group.lag_seconds["{#GROUP}","{#TOPIC}"]'
              type: DEPENDENT
              delay: '0'
              master_item: {key: cairn.metrics}
              value_type: FLOAT
              units: s
              preprocessing:
                - type: PROMETHEUS_PATTERN
                  parameters: ['cairn_group_lag_seconds{group="{#GROUP}",topic="{#TOPIC}"}', value, '']
                  error_handler: DISCARD_VALUE
              trigger_prototypes:
                - uuid: 3531428ccab14ce2b3e0004828e66a48
                  name: 'Cairn: group {#GROUP} is behind in topic {#TOPIC}'
                  expression: 'min(/Cairn by HTTP/cairn.group.lag_seconds["{#GROUP}","{#TOPIC}"],#3)>{$CAIRN.LAG.MAX:"{#GROUP}"} and nodata(/Cairn by HTTP/cairn.group.lag_seconds["{#GROUP}","{#TOPIC}"],5m)=0'
                  priority: WARNING
                  description: 'See docs/operate/runbook.md#consumer-lag'
  # Every broker reports the cluster's gauges. Their triggers fire only on the controller, so that a fault is one problem.
  triggers:
    - uuid: fb85fa7ecad94e3e93206a8ec2937572
      name: 'Cairn: a broker is down'
      expression: 'last(/Cairn by HTTP/cairn.controller)=1 and nodata(/Cairn by HTTP/cairn.controller,2m)=0 and min(/Cairn by HTTP/cairn.brokers.fenced,#3)>0'
      priority: HIGH
      description: 'See docs/operate/runbook.md#broker-down'
    - uuid: d8c0e8c0436b4054b05946ceec80ab52
      name: 'Cairn: partitions have no leader'
      expression: 'last(/Cairn by HTTP/cairn.controller)=1 and nodata(/Cairn by HTTP/cairn.controller,2m)=0 and min(/Cairn by HTTP/cairn.partitions.offline,#2)>0'
      priority: DISASTER
      description: 'See docs/operate/runbook.md#partitions-offline'
    - uuid: 2cd6bffece0d490c8c02a3cdf39eec8e
      name: 'Cairn: partitions reject writes with acks=all'
      expression: 'last(/Cairn by HTTP/cairn.controller)=1 and nodata(/Cairn by HTTP/cairn.controller,2m)=0 and min(/Cairn by HTTP/cairn.partitions.under_min_isr,#3)>0'
      priority: HIGH
      description: 'See docs/operate/runbook.md#partitions-degraded'
    - uuid: b282d4d5ed244dfc9adad78bf79852cf
      name: 'Cairn: replicas are out of sync'
      expression: 'last(/Cairn by HTTP/cairn.controller)=1 and nodata(/Cairn by HTTP/cairn.controller,2m)=0 and min(/Cairn by HTTP/cairn.partitions.under_replicated,15m)>0 and last(/Cairn by HTTP/cairn.brokers.fenced)=0'
      priority: WARNING
      description: 'See docs/operate/runbook.md#partitions-degraded'
    - uuid: a9e7610121374fb49bfbf4e09c83f093
      name: 'Cairn: an election may have lost acknowledged records'
      expression: 'last(/Cairn by HTTP/cairn.controller)=1 and nodata(/Cairn by HTTP/cairn.controller,2m)=0 and last(/Cairn by HTTP/cairn.loss_events)>min(/Cairn by HTTP/cairn.loss_events,1h)'
      priority: DISASTER
      description: 'See docs/operate/runbook.md#records-may-be-lost'
    - uuid: 19d93b252ba448e0b13c883fdffcd3a6
      name: 'Cairn: disk space is low'
      expression: '100*last(/Cairn by HTTP/cairn.disk.free)<{$CAIRN.DISK.FREE.MIN}*last(/Cairn by HTTP/cairn.disk.size)'
      priority: WARNING
      description: 'See docs/operate/runbook.md#disk-low'
