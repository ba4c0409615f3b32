package config

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Kubernetes configures enrollment with service account tokens.
type Kubernetes struct {
	AccountsFile   string // empty = disabled
	Audience       string
	APIServer      string // URL; empty = the pod's own cluster
	CredentialsDir string // contains token and ca.crt
}

func kubernetesSettings() []Setting {
	return []Setting{
		{Key: "kubernetes.accounts_file", Flag: "kubernetes-accounts-file", Default: "", path: true,
			Help: "YAML file that maps Kubernetes service accounts to identities; reloaded on change",
			set:  text(func(c *Config) *string { return &c.Kubernetes.AccountsFile })},
		{Key: "kubernetes.audience", Flag: "kubernetes-audience", Default: "dodona",
			Help: "required audience of service account tokens; use a name that nothing else accepts",
			set: func(c *Config, v string) error {
				c.Kubernetes.Audience = v
				return limits.Name(v)
			}},
		{Key: "kubernetes.api_server", Flag: "kubernetes-api-server", Default: "",
			Help: "HTTPS URL of the API server that verifies tokens; if empty, the cluster that the host runs in",
			set:  setAPIServer},
		{Key: "kubernetes.credentials_dir", Flag: "kubernetes-credentials-dir", Default: "/var/run/secrets/kubernetes.io/serviceaccount", path: true,
			Help: "directory with the host's token and ca.crt for the API server",
			set:  text(func(c *Config) *string { return &c.Kubernetes.CredentialsDir })},
	}
}

func setAPIServer(c *Config, v string) error {
	if strings.ContainsAny(v, "@?#") {
		return errors.New("must not contain credentials, a query or a fragment")
	}
	if u, err := url.Parse(v); v != "" && (err != nil || u.Scheme != "https" || u.Host == "") {
		return fmt.Errorf("must be an https:// URL, got %q", short(v))
	}
	c.Kubernetes.APIServer = strings.TrimRight(v, "/")
	return nil
}
