package api

import (
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/refusal"
)

// errOutOfScope does not reveal whether the service exists.
var errOutOfScope = refusal.New(refusal.Denied, "the request does not name one of this deployer's services; dona whoami lists them")

func (c caller) isDeployer() bool { return slices.Contains(c.roles, Deployer) }

// sees reports whether an operator may know of a service.
func (c caller) sees(service string) bool {
	return !c.may([]Role{Deployer, Evaluator}) || c.scope.Allows(service)
}

// authorize applies the restrictions that depend on the request's content. A deployer
// is denied any request whose service is unknown here.
func (c *caller) authorize(req any) error {
	if c.token && createsOperator(req) {
		return refusal.New(refusal.Denied, "an API token cannot create operator or host credentials; use an admin certificate")
	}
	if !c.isDeployer() {
		return nil
	}
	var service string
	switch r := req.(type) {
	case *donav1.ListServicesRequest, *donav1.ListServiceSummariesRequest: // the handler filters the response
		return nil
	case *donav1.GetCallerRequest, *grpc_health_v1.HealthCheckRequest, *grpc_health_v1.HealthListRequest:
		return nil
	case *donav1.ApplyRequest: // the handler authorizes each service and each change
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
	if !c.scope.Allows(service) {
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
		return err == nil && (id.Kind == identity.Admin || id.Kind == identity.Host)
	}
	return false
}

// forRenewal undoes the role mapping. A caller may renew the ID in its certificate,
// but must not obtain a certificate for the ID that it is mapped to.
func (c *caller) forRenewal() (*caller, error) {
	if !c.mapped {
		return c, nil
	}
	id, err := identity.ParseID(c.actor)
	if err != nil {
		return nil, status.Error(codes.PermissionDenied, "this identity comes from another PKI; renew it with its issuer")
	}
	own := callerOf(id)
	own.leaf = c.leaf
	return own, nil
}
