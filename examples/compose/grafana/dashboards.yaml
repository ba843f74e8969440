# The dashboards of examples/mixin.

apiVersion: 1

providers:
  - name: Corten
    folder: Corten
    type: file
    options:
      path: /etc/corten/dashboards
