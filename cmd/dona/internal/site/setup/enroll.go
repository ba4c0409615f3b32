package setup

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/dodona-project/dodona/cmd/internal/tokenfile"
)

const (
	invitationPrefix = "donajoin_"
	enrollmentBundle = "/run/dona-setup.pem"
)

func stateDir(user string) string    { return "/var/lib/" + user }
func identityDir(user string) string { return stateDir(user) + "/identity" }

// A credential enrolls one identity.
type credential struct {
	Token  string `json:"token"`  // valid for one use and one hour
	Bundle string `json:"bundle"` // PEM; verifies the host before the token is sent
}

func (m *Machine) newCredential(ctx context.Context, service string) (credential, error) {
	bundle, err := m.readHostFile(operatorDir + "/bundle.pem")
	if err != nil {
		return credential{}, err
	}
	out, err := m.run(ctx, nil, asOperator("svid", "token", "create", "--service", service)...)
	return credential{Token: tokenfile.Parse(out), Bundle: string(bundle)}, err
}

// An Invitation has everything that another machine needs to run the application.
type Invitation struct {
	Settings
	credential
}

// Invite returns an encoded invitation. Call it after the steps.
func (p *Plan) Invite(ctx context.Context) (string, error) {
	s := p.Settings
	c, err := p.machine.newCredential(ctx, s.Service)
	if err != nil {
		return "", err
	}
	site := Settings{Service: s.Service, Command: s.Command, Health: s.Health, HealthHost: s.HealthHost, ShortLastDrain: s.ShortLastDrain, Inspect: s.Inspect, Remote: s.Advertise}
	site.Containers = s.Containers
	site.Persist = s.Persist
	text, err := json.Marshal(Invitation{site, c})
	return invitationPrefix + base64.RawURLEncoding.EncodeToString(text), err
}

// ParseInvitation decodes the result of Invite. It ignores line breaks from a terminal.
func ParseInvitation(text string) (*Invitation, error) {
	encoded, ok := strings.CutPrefix(strings.Join(strings.Fields(text), ""), invitationPrefix)
	data, err := base64.RawURLEncoding.DecodeString(encoded)
	var in Invitation
	if !ok || err != nil || json.Unmarshal(data, &in) != nil || in.validate() != nil ||
		in.Token == "" || !routable(in.Remote) || !x509.NewCertPool().AppendCertsFromPEM([]byte(in.Bundle)) {
		return nil, errors.New("the invitation is incomplete or invalid; copy all of the " + invitationPrefix + "... text that dona setup --invite prints")
	}
	return &in, nil
}

// planJoin accepts a nil invitation for a machine that has already joined.
func (p *Plan) planJoin(in *Invitation) {
	p.planIdentity(p.Settings.Service, func(context.Context) (credential, error) {
		if in == nil {
			return credential{}, errors.New("if the host is available, enroll again with --join and a new invitation")
		}
		return in.credential, nil
	})
}

// planIdentity renews the identity of a service, which also checks the connection to the host.
// It enrolls only if that fails. The service's user has the same name.
func (p *Plan) planIdentity(service string, obtain func(context.Context) (credential, error)) {
	m, dir := p.machine, identityDir(service)
	renew := as(service, "dona", "svid", "renew", "--identity", dir, "--host", p.Settings.hostAddress(grpcPort))
	p.add("enroll or renew the identity in "+dir, func(ctx context.Context) error {
		renewErr := m.do(ctx, renew...)
		if renewErr == nil {
			return nil
		}
		c, err := obtain(ctx)
		if err != nil {
			return fmt.Errorf("%w; %w", renewErr, err)
		}
		if err := p.enroll(ctx, service, c); err != nil {
			return err
		}
		return m.do(ctx, renew...) // enrollment uses another port
	})
}

func (p *Plan) enroll(ctx context.Context, service string, c credential) error {
	m, s := p.machine, p.Settings
	if err := m.write(enrollmentBundle, c.Bundle, 0o644); err != nil {
		return err
	}
	defer func() { _ = os.Remove(m.path(enrollmentBundle)) }() // it is not secret
	if !m.exists(stateDir(service)) {
		if err := m.do(ctx, "install", "-d", "-m", "700", "-o", service, stateDir(service)); err != nil {
			return err
		}
	}
	// Unlike the arguments, the environment is hidden from other users.
	out, err := m.run(ctx, []string{"DONA_TOKEN=" + c.Token}, as(service, "dona", "svid", "issue", "--json", "--service", service,
		"--bootstrap", s.hostAddress(bootstrapPort), "--ca-file", enrollmentBundle, "--out", identityDir(service))...)
	var result struct{ Error struct{ Code string } }
	if err == nil || !s.Joined() || json.Unmarshal([]byte(out), &result) != nil {
		return err
	}
	switch result.Error.Code {
	case "PERMISSION_DENIED":
		return fmt.Errorf("the invitation was already used, has expired or was revoked; create another on %s with: dona setup %s --invite", s.Remote, service)
	case "AWAY", "DEADLINE_EXCEEDED":
		return fmt.Errorf("cannot reach the host on %s; check that address, and that the firewall allows ports %s and %s: %w", s.Remote, grpcPort, bootstrapPort, err)
	}
	return err
}
