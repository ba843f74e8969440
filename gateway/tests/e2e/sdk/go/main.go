// A process that allocates memory and serves Go's pprof endpoints.
package main

import (
	"log"
	"net/http"
	_ "net/http/pprof"
	"os"
)

var kept [][]byte

func main() {
	go func() {
		for {
			kept = append(kept[len(kept)/1000:], make([]byte, 1024))
		}
	}()
	log.Fatal(http.ListenAndServe(os.Args[1], nil))
}
