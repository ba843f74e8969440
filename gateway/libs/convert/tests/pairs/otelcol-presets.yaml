extensions:
  k8s_observer: {auth_type: serviceAccount, node: node-1}
  opamp: {server: {ws: {endpoint: "wss://opamp:4320"}}}
receivers:
  k8s_events: {namespaces: [shop]}
  kafkametrics: {brokers: ["kafka:9092"], scrapers: [topics, consumers]}
  profiling: {include_env_vars: "TEAM,APP"}
  receiver_creator:
    watch_observers: [k8s_observer]
    discovery: {enabled: true, ignore_receivers: [nginx]}
processors:
  filter:
    profiles:
      profile: ['resource.attributes["process.executable.name"] == "pause"']
  resource:
    attributes: [{key: region, value: eu, action: UPSERT}, {pattern: ^container, action: delete}]
  transform:
    profile_statements: ['set(scope.name, "host")']
exporters:
  debug:
service:
  extensions: [k8s_observer, opamp]
  pipelines:
    logs: {receivers: [k8s_events, receiver_creator], exporters: [debug]}
    metrics: {receivers: [kafkametrics, receiver_creator], exporters: [debug]}
    profiles: {receivers: [profiling], processors: [filter, resource, transform], exporters: [debug]}
