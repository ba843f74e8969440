# Every supported service discovery that prometheus.yaml does not cover.
scrape_configs:
  - job_name: files
    body_size_limit: 10MB
    file_sd_configs:
      - files: [targets/*.yaml]
    http_sd_configs:
      - url: https://targets.example
  - job_name: clusters
    consul_sd_configs:
      - server: consul.example:8500
        services: [shop]
    eureka_sd_configs:
      - server: http://eureka.example/eureka
    marathon_sd_configs:
      - servers: [https://marathon.example]
    nomad_sd_configs:
      - server: http://nomad.example:4646
    puppetdb_sd_configs:
      - url: https://puppet.example
        query: resources { type = "Package" }
  - job_name: containers
    docker_sd_configs:
      - host: unix:///var/run/docker.sock
    dockerswarm_sd_configs:
      - host: unix:///var/run/docker.sock
        role: tasks
  - job_name: machines
    ec2_sd_configs:
      - region: eu-north-1
        port: 9100
        filters:
          - name: tag:team
            values: [shop]
    lightsail_sd_configs:
      - region: eu-north-1
  - job_name: clouds
    aws_sd_configs:
      - {role: ecs, region: eu-north-1, clusters: [shop]}
    azure_sd_configs:
      - {subscription_id: shop, tenant_id: tenant, client_id: client, client_secret: secret}
      - {subscription_id: shop, authentication_method: ManagedIdentity}
      - {subscription_id: shop, authentication_method: SDK}
      - {subscription_id: shop, authentication_method: WorkloadIdentity}
    digitalocean_sd_configs:
      - authorization: {type: Bearer, credentials: token}
    gce_sd_configs:
      - {project: shop, zone: europe-west1-b}
    hetzner_sd_configs:
      - {role: hcloud, bearer_token: token}
    ionos_sd_configs:
      - {datacenter_id: shop, bearer_token: token}
    linode_sd_configs:
      - {region: eu-west, bearer_token: token}
    openstack_sd_configs:
      - role: instance
        region: RegionOne
        identity_endpoint: https://keystone.example/v3
        application_credential_id: id
        application_credential_secret: secret
    ovhcloud_sd_configs:
      - {service: vps, application_key: key, application_secret: secret, consumer_key: consumer}
    scaleway_sd_configs:
      - {role: baremetal, project_id: shop, access_key: key, secret_key: secret, zone: nl-ams-1}
    triton_sd_configs:
      - {account: shop, role: cn, dns_suffix: cmon.example, endpoint: cmon.example}
    oci_sd_configs:
      - {region: eu-frankfurt-1, auth: instance_principal, compartments: [a]}
    outscale_sd_configs:
      - {access_key: a, secret_key: b, region: us-east-2}
    stackit_sd_configs:
      - {project: p, service_account_key: key, port: 9100}
    vultr_sd_configs:
      - bearer_token: token
  - job_name: registries
    consulagent_sd_configs:
      - services: [shop]
    kuma_sd_configs:
      - server: http://kuma.example:5676
    nerve_sd_configs:
      - {servers: [zookeeper.example], paths: [/nerve]}
    serverset_sd_configs:
      - {servers: [zookeeper.example], paths: [/aurora], timeout: 30s}
    uyuni_sd_configs:
      - {server: "https://uyuni.example", username: user, password: secret}

remote_write:
  - url: https://mimir.example/api/v1/push
