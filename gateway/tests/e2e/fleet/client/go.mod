module client

go 1.25

require (
	connectrpc.com/connect v1.14.0
	github.com/grafana/alloy-remote-config v0.0.12
)

require google.golang.org/protobuf v1.32.0 // indirect
