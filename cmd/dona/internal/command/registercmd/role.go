package registercmd

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// completeRole validates --replica and completes the ID, to which the role of a TCP endpoint belongs.
func (o *options) completeRole() error {
	e := &o.Endpoint
	if e.Replica && !e.TCP {
		return cliapp.Usagef("--replica requires --tcp")
	}
	byAddress := defaultEndpointID(e.Address)
	if namespace, pod := client.OwnPod(os.Getenv); e.TCP && pod != "" {
		e.ID = cmp.Or(e.ID, podEndpointID(pod, namespace, e.Region))
		e.FormerID = byAddress // an earlier release in this pod registered it
	}
	e.ID = cmp.Or(e.ID, byAddress)
	return nil
}

// podEndpointID is the same for each pod that replaces one of a StatefulSet. It has the namespace and
// the region, if they are known, because the same manifest elsewhere gives other databases the same names.
func podEndpointID(pod, namespace, region string) string {
	parts := slices.DeleteFunc([]string{pod, namespace, region}, func(part string) bool { return part == "" })
	id := strings.Join(parts, ".")
	if limits.ID(id) != nil {
		return fmt.Sprintf("pod-%.8x", sha256.Sum256([]byte(id)))
	}
	return id
}
