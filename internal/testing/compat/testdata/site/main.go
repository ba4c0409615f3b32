// Command site is an application for dona run. It responds with its variant and the given
// status, and /up always succeeds.
package main

import (
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
)

func main() {
	variant := flag.String("variant", "", "body of every response")
	status := flag.Int("status", http.StatusOK, "status of every response")
	flag.Parse()
	http.HandleFunc("/up", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(*status)
		_, _ = fmt.Fprint(w, *variant) // the client may have gone
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
