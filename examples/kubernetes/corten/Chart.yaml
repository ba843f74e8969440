apiVersion: v2
name: corten
description: Corten as a clustered telemetry gateway or a per-node agent
type: application
version: 0.4.0
appVersion: 0.4.0
