// Package joinapi defines how dona-kube checks whether a dona proxy can be an endpoint of an
// application's Service.
package joinapi

const (
	// Path, followed by a service name, is served on the proxy's metrics listener.
	Path = "/join/"
	// Joined is the query parameter that tells the proxy that it is in the Service.
	Joined = "joined"
	// Probe is a repeated query parameter with the paths of the application's HTTP probes.
	Probe = "probe"
)

// Status is the response.
type Status struct {
	Port    int32  `json:"port"`              // of the service's listener
	Problem string `json:"problem,omitempty"` // why the proxy must not be in the Service
	Used    bool   `json:"used"`              // it has recently received a request other than a scrape or a probe
}
