// Corten's dashboards and alert rules as a monitoring mixin, for mixtool, Grizzly and Tanka. The files that it imports
// can be used as they are, too.
{
  grafanaDashboards+:: {
    'corten-delivery.json': import 'dashboards/delivery.json',
    'corten-nodes.json': import 'dashboards/nodes.json',
  },

  prometheusAlerts+:: {
    groups+: std.parseYaml(importstr 'alerts.yaml').groups,
  },
}
