// Package kubeauth verifies Kubernetes service account tokens with the TokenReview API and
// maps the accounts to identities. Package hostidentity sets it up for enrollment.
package kubeauth

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

const (
	reloadInterval = 2 * time.Second

	accountsAlarm = "kubernetes/accounts"
	reviewAlarm   = "kubernetes/review"
)

// A Verifier is safe for concurrent use.
type Verifier struct {
	config      config.Kubernetes
	trustDomain string
	alarms      *alarm.Set
	log         hclog.Logger
	warnings    rate.Sometimes

	api      apiServer
	accounts atomic.Pointer[accounts]
	loaded   []byte // the text of accounts
}

// New loads the accounts file. It does not contact the API server.
func New(c config.Kubernetes, trustDomain string, alarms *alarm.Set, log hclog.Logger) (*Verifier, error) {
	v := &Verifier{
		config: c, trustDomain: trustDomain, alarms: alarms, log: log,
		warnings: rate.Sometimes{First: 10, Interval: time.Second},
		api:      apiServer{url: c.APIServer, credentialsDir: c.CredentialsDir},
	}
	return v, v.reload()
}

// Run reloads the accounts file on change until ctx ends.
func (v *Verifier) Run(ctx context.Context) error {
	tick := time.NewTicker(reloadInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := v.reload(); err != nil {
			first, _, _ := strings.Cut(err.Error(), "\n")
			v.alarms.Raise(accountsAlarm, "invalid kubernetes.accounts_file; keeping the previous accounts: "+first)
		} else {
			v.alarms.Clear(accountsAlarm)
		}
	}
}

func (v *Verifier) reload() error {
	file := v.config.AccountsFile
	text, err := strict.Load(file)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if v.loaded != nil && bytes.Equal(text, v.loaded) {
		return nil
	}
	all, err := parseAccounts(file, text)
	if err != nil {
		return err
	}
	v.loaded = text
	v.accounts.Store(&all)
	v.log.Info("loaded the service accounts", "count", len(all))
	return nil
}

// Review returns the holder of a token. The error is Denied, or Unavailable if the API
// server gave no verdict.
func (v *Verifier) Review(ctx context.Context, token string) (*identity.ServiceAccount, error) {
	status, err := v.api.review(ctx, token, v.config.Audience)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		v.alarms.RaiseFor(reviewAlarm, "pods cannot obtain SVIDs: TokenReview failed: "+err.Error(), 5*time.Minute)
		v.warnings.Do(func() { v.log.Warn("TokenReview failed", "error", err) })
		return nil, refusal.New(refusal.Unavailable, "the host cannot verify tokens with the Kubernetes API server; see its log")
	}
	v.alarms.Clear(reviewAlarm)
	holder, err := v.authorize(status)
	if err != nil {
		v.warnings.Do(func() { v.log.Warn("rejected a service account token", "error", err, "detail", status.Error) })
	}
	return holder, err
}

func (v *Verifier) authorize(status reviewStatus) (*identity.ServiceAccount, error) {
	user, isAccount := strings.CutPrefix(status.User.Username, "system:serviceaccount:")
	// An authenticator that ignores audiences also accepts ordinary API tokens.
	if !status.Authenticated || !isAccount || !slices.Contains(status.Audiences, v.config.Audience) {
		return nil, refusal.New(refusal.Denied, "the service account token is invalid: it must be unexpired, have the audience %q and belong to an existing pod", v.config.Audience)
	}
	name, podUID := strings.Replace(user, ":", "/", 1), status.extra("pod-uid")
	a, listed := (*v.accounts.Load())[name]
	switch {
	case !listed:
		return nil, refusal.New(refusal.Denied, "service account %s is not listed in the host's kubernetes.accounts_file", name)
	case podUID == "" && !a.allowUnbound:
		return nil, refusal.New(refusal.Denied, "the token of service account %s is not bound to a pod; use a projected volume", name)
	}
	id, err := a.id(v.trustDomain, status.extra("pod-name"))
	if err != nil {
		return nil, refusal.New(refusal.Denied, "the identity of service account %s %v", name, err)
	}
	return &identity.ServiceAccount{ID: id, Name: name, PodUID: podUID}, nil
}
