// Command app is built with both the released and the current SDK, so it may use
// only the released API. It registers endpoints of the service "checkout". For
// each HTTP request it routes a fixed set of units and returns the decisions.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

const (
	units    = 2000
	reported = 100 // units whose outcome is sent to the host
)

func main() {
	host := flag.String("host", "", "host address")
	listen := flag.String("listen", "", "HTTP address")
	identity := flag.String("identity", "", "SVID directory")
	region := flag.String("region", "", "the caller's region")
	cache := flag.String("cache", "", "snapshot cache directory")
	flag.Parse() // The arguments are endpoints to register, as VARIANT-REGION.

	ctx := context.Background()
	source, err := svidfile.Open(*identity, svidfile.Options{})
	check(err)
	client, err := dona.Dial(ctx, *host, dona.WithIdentity(source), dona.WithCacheDir(*cache), dona.WithCaller("checkout", *region),
		dona.WithLogger(slog.New(slog.NewTextHandler(os.Stderr, nil))))
	check(err)
	for _, id := range flag.Args() {
		variant, region, _ := strings.Cut(id, "-")
		registration, err := client.Register(ctx, dona.OwnEndpoint{Service: "checkout", ID: id, Address: *listen, Variant: variant, Region: region})
		check(err)
		check(registration.Wait(ctx))
	}
	service := client.Service("checkout")
	check(service.Ready(ctx))
	check(http.ListenAndServe(*listen, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(route(r.Context(), service, r.FormValue("failing")))
	})))
}

// route decides every unit. Calls to the failing variant are reported as errors.
func route(ctx context.Context, service *dona.Service, failing string) map[string]any {
	status := service.Status()
	var errs []string
	pick := func(req dona.Request, report bool) string {
		p, err := service.Pick(ctx, req)
		switch {
		case err != nil:
			errs = append(errs, err.Error())
		case report:
			p.Done(dona.Outcome{Success: p.Decision.Variant != failing, Latency: time.Millisecond})
		default:
			p.Cancel()
		}
		return p.Endpoint.ID
	}
	endpoints := make([]string, units)
	for i := range endpoints {
		endpoints[i] = pick(dona.Request{Unit: fmt.Sprint("user-", i)}, i < reported)
	}
	swiss := pick(dona.Request{Unit: "tester", Attributes: []dona.Attribute{dona.String("country", "CH")}}, false)
	return map[string]any{
		"Version": status.Version, "Stale": status.Stale, "FromDisk": status.FromDisk,
		"Endpoints": endpoints, "Swiss": swiss, "Errors": errs,
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
