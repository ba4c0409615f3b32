// Command app is the application of TestKubelet, and its pause container. It responds
// with $VERSION. The version "bad" fails every request except its readiness probe.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
)

func main() {
	version, address := os.Getenv("VERSION"), ":8080"
	if version == "pause" {
		address = "127.0.0.1:0"
	}
	http.HandleFunc("/healthz", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		if version == "bad" {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = fmt.Fprint(w, version)
	})
	log.Fatal(http.ListenAndServe(address, nil))
}
