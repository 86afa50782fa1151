apiVersion: 1
providers:
  - name: Cairn
    folder: Cairn
    type: file
    options:
      path: /etc/grafana/dashboards
