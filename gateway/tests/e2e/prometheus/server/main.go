// A test server with the remote write handler, the OTLP handler and the TSDB of Prometheus 3.
// It accepts Prometheus's flags for them, and range selectors as queries.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

var requests = promauto.NewCounterVec(
	prometheus.CounterOpts{Name: "prometheus_http_requests_total", Help: "Write requests by status."},
	[]string{"handler", "code"},
)

type seriesResult struct {
	Metric     map[string]string `json:"metric"`
	Values     [][2]any          `json:"values,omitempty"`
	Histograms [][2]any          `json:"histograms,omitempty"`
}

func main() {
	configFile := flag.String("config.file", "prometheus.yml", "Configuration; only otlp and storage apply.")
	address := flag.String("web.listen-address", "127.0.0.1:9090", "Address to listen on.")
	directory := flag.String("storage.tsdb.path", "data", "Directory of the TSDB.")
	acceptsWrite := flag.Bool("web.enable-remote-write-receiver", false, "Accept remote write 1.0 and 2.0.")
	acceptsOTLP := flag.Bool("web.enable-otlp-receiver", false, "Accept OTLP metrics.")
	flag.Parse()

	logger := slog.Default()
	settings, err := config.LoadFile(*configFile, false, logger)
	if err != nil {
		log.Fatal(err)
	}
	db, err := tsdb.Open(*directory, logger, nil, tsdb.DefaultOptions(), nil)
	if err != nil {
		log.Fatal(err)
	}
	if err := db.ApplyConfig(settings); err != nil {
		log.Fatal(err)
	}

	if *acceptsWrite {
		messages := remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}
		handleWrites("/api/v1/write", remote.NewWriteHandler(logger, nil, db, messages, false, false, false))
	}
	if *acceptsOTLP {
		getSettings := func() config.Config { return *settings }
		options := remote.OTLPOptions{LookbackDelta: 5 * time.Minute}
		handleWrites("/api/v1/otlp/v1/metrics", remote.NewOTLPWriteHandler(logger, nil, db, getSettings, options))
	}

	http.Handle("/metrics", promhttp.Handler())
	http.HandleFunc("/-/ready", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/api/v1/query", func(response http.ResponseWriter, request *http.Request) {
		result, err := selectSamples(db, request)
		if err != nil {
			http.Error(response, err.Error(), http.StatusBadRequest)
			return
		}
		data := map[string]any{"resultType": "matrix", "result": result}
		if err := json.NewEncoder(response).Encode(map[string]any{"status": "success", "data": data}); err != nil {
			log.Print(err)
		}
	})
	log.Fatal(http.ListenAndServe(*address, nil))
}

func handleWrites(path string, handler http.Handler) {
	counter := requests.MustCurryWith(prometheus.Labels{"handler": path})
	http.Handle(path, promhttp.InstrumentHandlerCounter(counter, handler))
}

// selectSamples evaluates a range selector at the current time.
func selectSamples(db *tsdb.DB, request *http.Request) ([]seriesResult, error) {
	expression, err := parser.ParseExpr(request.FormValue("query"))
	if err != nil {
		return nil, err
	}
	selector, isRange := expression.(*parser.MatrixSelector)
	if !isRange {
		return nil, fmt.Errorf("unsupported query %s: expected a range selector such as up[1h]", expression)
	}

	now := time.Now()
	querier, err := db.Querier(now.Add(-selector.Range).UnixMilli(), now.UnixMilli())
	if err != nil {
		return nil, err
	}
	defer querier.Close()

	results := []seriesResult{}
	series := querier.Select(request.Context(), true, nil, parser.ExtractSelectors(selector)[0]...)
	for series.Next() {
		result := seriesResult{Metric: series.At().Labels().Map()}
		samples := series.At().Iterator(nil)
		for kind := samples.Next(); kind != chunkenc.ValNone; kind = samples.Next() {
			seconds := float64(samples.AtT()) / 1000
			if kind == chunkenc.ValFloat {
				_, value := samples.At()
				result.Values = append(result.Values, [2]any{seconds, fmt.Sprint(value)})
			} else {
				_, histogram := samples.AtFloatHistogram(nil)
				totals := map[string]string{"count": fmt.Sprint(histogram.Count), "sum": fmt.Sprint(histogram.Sum)}
				result.Histograms = append(result.Histograms, [2]any{seconds, totals})
			}
		}
		if err := samples.Err(); err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, series.Err()
}
