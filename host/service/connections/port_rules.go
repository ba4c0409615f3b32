package connections

import (
	"cmp"
	"net/url"

	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// PortRules say what a service's mTLS ports accept, apart from the callers that it is shared with.
type PortRules struct {
	Plaintext      donav1.CallerList_Plaintext
	HealthRequests []*donav1.HealthRequest
	TCP            *donav1.TcpRoles // also before it is a TCP service
}

// ProbeNoticeKey is written when a service's probe or open paths change, because the hosts watch only
// the prefix of [Key] for their servers. Its value means nothing.
func ProbeNoticeKey(service string) string { return "shared/" + service + "/probe" }

// PortRules also works for a service that does not exist. A corrupt policy opens nothing.
func (m *Manager) PortRules(tx store.ReadTx, service string) (PortRules, error) {
	var policy statev1.Policy
	record, err := Load(tx, service)
	_, policyErr := stored.LoadDerived(tx, regions.PolicyKey(service), &policy)
	rules := PortRules{Plaintext: record.Plaintext.GetState(), TCP: tcpRoles(record)}
	// A Go server that is registered without mTLS gets this list too. It would refuse its callers if plaintext were forbidden.
	if ClosesPorts(record) {
		rules.Plaintext = donav1.CallerList_PLAINTEXT_UNSPECIFIED
	}
	if record.Tcp == nil {
		// A server uses the first request that matches, and the probe may have an open path.
		rules.HealthRequests = append(openRequests(policy.Policy), healthRequests(policy.Policy)...)
	}
	return rules, cmp.Or(err, policyErr)
}

func openRequests(policy *donav1.ServicePolicy) (requests []*donav1.HealthRequest) {
	for _, path := range policy.GetOpenPaths() {
		requests = append(requests, &donav1.HealthRequest{Path: path, ReadsResponse: true})
	}
	return requests
}

// healthRequests returns what a built-in probe sends to an endpoint's registered port.
func healthRequests(policy *donav1.ServicePolicy) []*donav1.HealthRequest {
	config := policy.GetProbeConfig().GetFields()
	if config["port"].GetNumberValue() != 0 || config["port_label"].GetStringValue() != "" {
		return nil
	}
	switch policy.GetProbe() {
	case "grpc": // the result is in the response's body
		return []*donav1.HealthRequest{{Path: grpc_health_v1.Health_Check_FullMethodName, ReadsResponse: true}}
	case "http":
		target, err := url.ParseRequestURI(cmp.Or(config["path"].GetStringValue(), "/"))
		if err != nil {
			return nil
		}
		return []*donav1.HealthRequest{{Path: target.RequestURI(), ReadsResponse: config["expect_body"].GetStringValue() != ""}}
	}
	return nil
}
