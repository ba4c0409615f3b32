package hostidentity

import (
	"fmt"
	"net"
	"os"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/identity/kubeauth"
)

// LoadMappings reads identity.roles_file and kubernetes.accounts_file, if they are set.
func (m *Manager) LoadMappings() (err error) {
	if file := m.o.Config.RolesFile; file != "" {
		if m.roles, err = access.LoadMapping(file, m.o.Config.TrustDomain); err != nil {
			return settingError("identity.roles_file", "is invalid:\n%v", err)
		}
	}
	c := m.o.Config.Kubernetes
	if c.AccountsFile == "" {
		return nil
	}
	if c.APIServer == "" {
		name, port := os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")
		if name == "" || port == "" {
			return settingError("kubernetes.api_server", "is required with kubernetes.accounts_file unless the host runs in a pod")
		}
		c.APIServer = "https://" + net.JoinHostPort(name, port)
	}
	if m.accounts, err = kubeauth.New(c, m.o.Config.TrustDomain, m.o.Alarms, m.o.Logger.Named("kubernetes")); err != nil {
		return settingError("kubernetes.accounts_file", "is invalid:\n%v", err)
	}
	return nil
}

// mappedToOperator reports whether identity.roles_file makes id an admin, deployer or viewer.
func (m *Manager) mappedToOperator(id identity.ID) bool {
	peer, err := spiffeid.FromString(id.String())
	if err != nil {
		return true
	}
	grant, err := m.roles.Lookup(peer)
	return err != nil || grant != nil && grant.ID.Kind == ""
}

// settingError reports an invalid configuration key.
func settingError(key, format string, args ...any) error {
	return &config.Error{Problems: []config.Problem{{Where: "configuration", Key: key, Text: fmt.Sprintf(format, args...)}}}
}
