// Command client calls fleet.server with Alloy's generated client, as one edge or as many.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"sync"
	"time"

	"connectrpc.com/connect"
	api "github.com/grafana/alloy-remote-config/api/gen/proto/go/collector/v1"
	rpc "github.com/grafana/alloy-remote-config/api/gen/proto/go/collector/v1/collectorv1connect"
)

var (
	url        = flag.String("url", "", "URL of the server, with the user name and password")
	caFile     = flag.String("ca", "", "file with the server's CA certificate")
	edges      = flag.Int("edges", 0, "number of edges that each poll once a minute, twice")
	attributes = map[string]string{"collector.version": "v1.18.1", "role": "store"}
	ctx        = context.Background()
	roots      = x509.NewCertPool()
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Each client has its own connections, like a separate process.
func newClient(options ...connect.ClientOption) rpc.CollectorServiceClient {
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}
	return rpc.NewCollectorServiceClient(&http.Client{Transport: transport, Timeout: time.Minute}, *url, options...)
}

// runEdge makes the calls of a starting Alloy, and then one more poll.
func runEdge(client rpc.CollectorServiceClient, id string, status *api.RemoteConfigStatus) {
	poll := &api.GetConfigRequest{Id: id, LocalAttributes: attributes}
	config := must(client.GetConfig(ctx, connect.NewRequest(poll))).Msg
	registration := &api.RegisterCollectorRequest{Id: id, Name: "Alloy", LocalAttributes: attributes}
	must(client.RegisterCollector(ctx, connect.NewRequest(registration)))

	files := map[string]*api.AgentConfigFile{"": {Body: []byte(config.Content)}}
	poll.Hash, poll.RemoteConfigStatus = config.Hash, status
	poll.EffectiveConfig = &api.EffectiveConfig{ConfigMap: &api.AgentConfigMap{ConfigMap: files}}
	must(client.GetConfig(ctx, connect.NewRequest(poll)))

	poll.RemoteConfigStatus, poll.EffectiveConfig = nil, nil
	if config.Content == "" || !must(client.GetConfig(ctx, connect.NewRequest(poll))).Msg.NotModified {
		log.Fatalf("%s: expected content, and then no change", id)
	}
}

func simulate(applied *api.RemoteConfigStatus) {
	// A busy host then only makes the run longer.
	inFlight := make(chan struct{}, 32)
	send := func(client rpc.CollectorServiceClient, poll *api.GetConfigRequest) string {
		inFlight <- struct{}{}
		defer func() { <-inFlight }()
		return must(client.GetConfig(ctx, connect.NewRequest(poll))).Msg.Hash
	}

	var running sync.WaitGroup
	for n := range *edges {
		running.Go(func() {
			time.Sleep(time.Minute * time.Duration(n) / time.Duration(*edges))
			client := newClient()
			poll := &api.GetConfigRequest{Id: fmt.Sprintf("%036d", n), LocalAttributes: attributes}
			poll.Hash = send(client, poll)
			time.Sleep(time.Minute)
			poll.RemoteConfigStatus = applied
			send(client, poll)
		})
	}
	running.Wait()
}

func main() {
	flag.Parse()
	roots.AppendCertsFromPEM(must(os.ReadFile(*caFile)))
	applied := &api.RemoteConfigStatus{Status: api.RemoteConfigStatuses_RemoteConfigStatuses_APPLIED}
	if *edges > 0 {
		simulate(applied)
		return
	}

	failed := &api.RemoteConfigStatus{Status: api.RemoteConfigStatuses_RemoteConfigStatuses_FAILED, ErrorMessage: "typo"}
	runEdge(newClient(), "post", applied)
	runEdge(newClient(connect.WithHTTPGet()), "get", applied)
	runEdge(newClient(), "failed", failed)
	runEdge(newClient(), "stopped", applied)
	must(newClient().UnregisterCollector(ctx, connect.NewRequest(&api.UnregisterCollectorRequest{Id: "stopped"})))
}
