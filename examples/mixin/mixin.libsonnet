// Corten's dashboards and alert rules as a monitoring mixin for mixtool, Grizzly and Tanka. The imported files also work
// on their own.
{
  _config+:: {
    // The prefix of each runbook_url, with a trailing slash: for example, 'https://git.example/corten/blob/main/'.
    repositoryURL: '',
  },

  grafanaDashboards+:: {
    'corten-delivery.json': import 'dashboards/delivery.json',
    'corten-nodes.json': import 'dashboards/nodes.json',
  },

  prometheusAlerts+:: {
    local withRunbook(rule) = rule { annotations+: { runbook_url: $._config.repositoryURL + super.runbook_url } },
    groups+: [
      group { rules: std.map(withRunbook, group.rules) }
      for group in std.parseYaml(importstr 'alerts.yaml').groups
    ],
  },
}
