package authz

import (
	"slices"
	"strings"

	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// errOutOfScope does not reveal whether the service exists.
var errOutOfScope = refusal.New(refusal.Denied, "the request does not name one of this deployer's services; dona whoami lists them")

// CanSee reports whether an operator may know of a service.
func (c *Caller) CanSee(service string) bool {
	return !c.HasRole(Deployer, Evaluator) || c.Scope.Allows(service)
}

// Authorize applies the restrictions that depend on the request's content. A deployer
// is denied any request whose service is unknown here.
func (c *Caller) Authorize(req any) error {
	if c.Token && createsOperator(req) {
		return refusal.New(refusal.Denied, "an API token cannot create operator or host credentials, or a person's; use an admin certificate")
	}
	if !c.HasRole(Deployer) {
		return nil
	}
	var service string
	switch r := req.(type) {
	case *donav1.ListServicesRequest, *donav1.ListServiceSummariesRequest: // the handler filters the response
		return nil
	case *donav1.GetCallerRequest, *grpc_health_v1.HealthCheckRequest, *grpc_health_v1.HealthListRequest:
		return nil
	case *donav1.ApplyRequest, *donav1.EvaluateChecksRequest: // the handler authorizes each service and each change
		return nil
	case *donav1.WatchConfigRequest, *donav1.StatsBatch: // only as a person, so the sharing rule decides
		return nil
	case *donav1.SetServicePolicyRequest:
		if err := denyAdminSettings(r); err != nil {
			return err
		}
		service = r.Service
	case *donav1.SetFlagRequest:
		service = r.GetRule().GetService()
	case *donav1.DeleteArtifactRequest:
		service, _, _ = strings.Cut(r.ArtifactId, ":")
	case interface{ GetService() string }:
		service = r.GetService()
	case interface{ GetReleaseId() string }:
		service, _, _ = strings.Cut(r.GetReleaseId(), "/")
	}
	if !c.Scope.Allows(service) {
		return errOutOfScope
	}
	return denySecretReferences(req.(proto.Message))
}

// createsOperator reports whether a request would let a token's holder keep
// administrative access after the token expires.
func createsOperator(req any) bool {
	switch r := req.(type) {
	case *donav1.CreateApiTokenRequest:
		return true
	case *donav1.CreateTokenRequest:
		id, err := identity.ParsePath("", r.Path)
		return err == nil && slices.Contains([]identity.Kind{identity.Admin, identity.Person, identity.Host}, id.Kind)
	}
	return false
}

// A deployer configures plugins that run with the host's secrets and network access, and
// reads their results. The checks below keep it from using either. They can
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

// deployerSettings are the fields of a policy request that a deployer may set. A new field requires the
// admin role until it is listed here.
var deployerSettings = []protoreflect.Name{
	"service", "strategy", "strategy_config", "probe", "probe_config", "hold_new_variants", "last_resort",
	"reporters", "clear_reporters", "upstream_timeout_ms", "primary", "primary_for", "force", "open_paths", "clear_open_paths",
}

func denyAdminSettings(req *donav1.SetServicePolicyRequest) error {
	message := req.ProtoReflect()
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); message.Has(field) && !slices.Contains(deployerSettings, field.Name()) {
			return refusal.New(refusal.Denied, "changing %s requires the admin role", strings.TrimPrefix(string(field.Name()), "clear_"))
		}
	}
	if req.ProbeConfig.GetFields()["allow"] != nil {
		return refusal.New(refusal.Denied, "allow in a probe configuration requires the admin role")
	}
	return nil
}
