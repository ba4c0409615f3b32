package kubeauth

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

const (
	maxAccounts    = 10_000
	podPlaceholder = "{pod}"
)

var objectName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$`) })

// accounts are keyed by namespace/name.
type accounts map[string]account

type account struct {
	path         string // of the SPIFFE ID; may contain podPlaceholder
	allowUnbound bool
}

func (a account) id(trustDomain, pod string) (identity.ID, error) {
	return identity.ParsePath(trustDomain, strings.ReplaceAll(a.path, podPlaceholder, pod))
}

// parseAccounts reads an accounts file. The error lists every problem with its line.
func parseAccounts(file string, text []byte) (accounts, error) {
	all := accounts{}
	add := func(_ int, item strict.Value) {
		var a account
		var namespace, name string
		item.Fields(strict.Fields{
			"namespace":       func(v strict.Value) { v.String(&namespace, checkObjectName) },
			"service_account": func(v strict.Value) { v.String(&name, checkObjectName) },
			"identity":        func(v strict.Value) { v.String(&a.path, checkPath) },
			"allow_unbound":   func(v strict.Value) { v.Bool(&a.allowUnbound) },
		}, "namespace", "service_account", "identity")
		key := namespace + "/" + name
		if _, repeated := all[key]; repeated && namespace != "" && name != "" {
			item.Refuse("repeats the service account %s; an account has one identity", key)
		}
		if a.allowUnbound && strings.Contains(a.path, podPlaceholder) {
			item.Refuse("cannot combine allow_unbound with %s", podPlaceholder)
		}
		all[key] = a
	}
	return all, strict.Read(file, text, func(root strict.Value) {
		root.Fields(strict.Fields{"accounts": func(v strict.Value) { v.Items(maxAccounts, add) }}, "accounts")
	})
}

func checkObjectName(name string) error {
	if !objectName().MatchString(name) {
		return fmt.Errorf("must be a Kubernetes name without wildcards, got %s", limits.QuoteOrEmpty(name))
	}
	return nil
}

func checkPath(path string) error {
	id, err := account{path: path}.id("", "pod")
	switch {
	case err != nil:
		return err
	case id.Kind == identity.Host:
		return errors.New("cannot be a host identity")
	// The creator of a pod chooses its name, which therefore must not select permissions.
	case strings.Contains(path, podPlaceholder) && !strings.HasPrefix(path, id.Environment+"/"+string(id.Kind)+"/"):
		return fmt.Errorf("may contain %s only in the ID of a worker or checker", podPlaceholder)
	}
	return nil
}
