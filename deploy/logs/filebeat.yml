# Ships the JSON logs of Cairn brokers to Elasticsearch. Install index-template.json first; see docs/operate/monitoring.md.
filebeat.inputs:
  - type: filestream
    id: cairn
    paths: ["/var/log/cairn/*.log"]
    parsers:
      - ndjson:
          target: ""
          add_error_key: true

processors:
  - timestamp:
      field: timestamp
      layouts: ["2006-01-02T15:04:05.999999Z"]

setup.template.enabled: false
setup.ilm.enabled: false

output.elasticsearch:
  hosts: ["http://127.0.0.1:9200"]
  index: "cairn-logs-%{+yyyy.MM.dd}"
