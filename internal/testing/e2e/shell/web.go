//go:build linux

package shell

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// NginxConfig is the format of a server that responds with its name. It takes that name and an address.
const NginxConfig = `daemon off;
pid %[1]s.pid;
events {}
http {
  access_log off;
  client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s;
  uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
  server { listen %[2]s; return 200 %[1]s; }
}
`

// RegisterWeb keeps a variant of the service web registered. Flags may follow the address.
func (s *Sandbox) RegisterWeb(variant, address string) *Process {
	p := s.Background(variant, "dona --identity id-web register web --id %[1]s --variant %[1]s --address %s", variant, address)
	p.WaitForOutput("endpoint registered")
	return p
}

// WebStatus is that of the service web, or nil if it does not exist yet.
func (s *Sandbox) WebStatus() *donav1.StatusReply {
	out, err := s.Command("dona status web --json").Output()
	if err != nil {
		return nil
	}
	var reply donav1.StatusReply
	s.Must(protojson.Unmarshal(out, &reply))
	return &reply
}

// ExpectEndpoints waits until web has that many endpoints with and without a weight.
func (s *Sandbox) ExpectEndpoints(serving, withdrawn int) {
	s.Helper()
	systest.Until(s, fmt.Sprintf("%d serving and %d withdrawn endpoints", serving, withdrawn), func() bool {
		st, count := s.WebStatus(), map[bool]int{}
		for _, e := range st.GetConfig().GetEndpoints() {
			count[e.LbWeight > 0]++
		}
		return st != nil && count[true] == serving && count[false] == withdrawn
	})
}

// ExpectStarting waits for n processes that have not passed a health check yet.
func (s *Sandbox) ExpectStarting(n int) {
	s.Helper()
	systest.Until(s, fmt.Sprint(n, " starting endpoints"), func() bool { return len(s.WebStatus().GetStartingEndpoints()) == n })
}
