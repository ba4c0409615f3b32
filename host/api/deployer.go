package api

import (
	"cmp"
	"context"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/plugins"
)

// A deployer configures plugins that run with the host's secrets and network access, and
// reads their results. The checks in this file keep it from borrowing either. They can
// compare keys exactly, because the built-in schemas reject any other spelling.

func denySecretReferences(req proto.Message) error {
	return protorange.Range(req.ProtoReflect(), func(at protopath.Values) error {
		if m, ok := at.Index(-1).Value.Interface().(protoreflect.Message); ok {
			if v, ok := m.Interface().(*structpb.Value); ok && strings.HasPrefix(v.GetStringValue(), plugins.SecretPrefix) {
				return refusal.New(refusal.Denied, "a secret: reference in a plugin configuration requires the admin role")
			}
		}
		return nil
	})
}

func denyAdminSettings(req *donav1.SetServicePolicyRequest) error {
	switch {
	case req.Residency != nil || req.ClearResidency || req.AuditPerBatch != nil:
		return refusal.New(refusal.Denied, "changing residency or audit settings requires the admin role")
	case req.ProbeConfig.GetFields()["allow"] != nil:
		return refusal.New(refusal.Denied, "allow in a probe configuration requires the admin role")
	}
	return nil
}

// authorizeQueries limits a deployer's queries to the servers in the host's configuration.
// The http-json provider enforces that for every caller.
func (s *ControlPlane) authorizeQueries(ctx context.Context, req *donav1.StartRolloutRequest) error {
	if !who(ctx).isDeployer() {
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
