// Command caller is built with the released SDK. It forwards each request for SERVICE.test to that
// service, and its flags are those of dona proxy.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

func main() {
	host := flag.String("host", "", "host address")
	listen := flag.String("listen", "", "HTTP address")
	identity := flag.String("identity", "", "SVID directory")
	cache := flag.String("cache-dir", "", "snapshot cache directory")
	region := flag.String("region", "", "the caller's region")
	flag.Parse()

	source, err := svidfile.Open(*identity, svidfile.Options{})
	check(err)
	client, err := dona.Dial(context.Background(), *host, dona.WithIdentity(source), dona.WithCacheDir(*cache),
		dona.WithCaller("edge", *region), dona.WithLogger(slog.New(slog.NewTextHandler(os.Stderr, nil))))
	check(err)
	forwarder := &httputil.ReverseProxy{
		Transport: client.Transport(dona.TransportConfig{}),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = strings.TrimSuffix(r.In.Host, ".test")
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		},
	}
	stopped, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	go func() { check(http.ListenAndServe(*listen, forwarder)) }()
	<-stopped.Done()
	check(errors.Join(client.Close(), source.Close()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
