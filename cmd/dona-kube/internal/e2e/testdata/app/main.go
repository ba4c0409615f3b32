// Command app is the application of TestKubelet, and its pause container. It responds
// with $VERSION. The versions 500, 404 and hang fail every request except the readiness probe.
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
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		switch version {
		case "500":
			w.WriteHeader(http.StatusInternalServerError)
		case "404":
			w.WriteHeader(http.StatusNotFound)
		case "hang":
			<-r.Context().Done()
		}
		_, _ = fmt.Fprint(w, version)
	})
	log.Fatal(http.ListenAndServe(address, nil))
}
