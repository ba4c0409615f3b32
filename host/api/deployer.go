package api

import (
	"cmp"
	"context"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// authorizeQueries limits a deployer's queries to the servers in the host's configuration,
// so that it cannot use the host's secrets or network access. The http-json provider enforces
// that for every caller. The built-in schemas reject other spellings of the keys read here.
func (s *ControlPlane) authorizeQueries(ctx context.Context, req *donav1.StartRolloutRequest) error {
	if !authz.FromContext(ctx).HasRole(authz.Deployer) {
		return nil
	}
	for _, q := range req.GetAnalysis() {
		provider, target := cmp.Or(q.Provider, "prometheus"), q.PrometheusUrl
		if provider == "webhook" {
			if q.Config.GetFields()["headers"] != nil {
				return refusal.New(refusal.Denied, "headers in a webhook query requires the admin role; set them in plugins.analysis.webhook.servers")
			}
			target = q.Config.GetFields()["url"].GetStringValue()
		} else if provider != "prometheus" {
			continue
		}
		if s.ConfiguredServer == nil || !s.ConfiguredServer(provider, target) {
			return refusal.New(refusal.Denied, "a deployer may query only the URLs listed in the host's plugins.analysis.%s.servers", provider)
		}
	}
	return nil
}

// authorizePaths keeps a deployer from opening a page of a service whose ports refuse plaintext. Its
// servers send the response of an open path, or of a probe with expect_body, to callers without a certificate.
func (s *ControlPlane) authorizePaths(ctx context.Context, req *donav1.SetServicePolicyRequest) error {
	var setting string
	switch {
	case !authz.FromContext(ctx).HasRole(authz.Deployer):
		return nil
	case service.SetsOpenPaths(req):
		setting = "changing the open paths"
	case req.ProbeConfig.GetFields()["expect_body"] != nil:
		setting = "expect_body in the probe"
	default:
		return nil
	}
	return s.Store.View(ctx, func(tx store.ReadTx) error {
		record, err := connections.Load(tx, req.Service)
		if err != nil || connections.PortsAcceptPlaintext(record) {
			return err
		}
		// A service without mTLS may have any probe. Open paths would matter only once its ports refuse plaintext.
		if record.Plaintext == nil && !service.SetsOpenPaths(req) {
			return nil
		}
		return refusal.New(refusal.Denied, "%s of a service whose mTLS ports refuse plaintext requires the admin role, because anyone can read such a path", setting)
	})
}
