package config

import (
	"slices"

	"github.com/dodona-project/dodona/internal/spec/strict"
)

// PluginSigV4 holds the AWS Signature Version 4 settings of a PluginServer.
type PluginSigV4 struct {
	Region, Service                    string
	AccessKey, SecretKey, SessionToken Secret
}

// PluginOAuth2 holds the OAuth 2.0 settings of a PluginServer.
type PluginOAuth2 struct {
	TokenURL, CAFile                       string
	ClientID, ClientSecret, ServiceAccount Secret
	Scopes                                 []string
	EndpointParams                         map[string]Secret
}

func (l *loader) secret(into *Secret) func(strict.Value) {
	return func(v strict.Value) { *into = ReadSecret(v, l.name) }
}

func (l *loader) sigV4(v strict.Value) *PluginSigV4 {
	var a PluginSigV4
	v.NotEmpty("session_token")
	v.Fields(strict.Fields{
		"region":     func(v strict.Value) { v.String(&a.Region, nil) },
		"service":    func(v strict.Value) { v.String(&a.Service, nil) },
		"access_key": l.secret(&a.AccessKey), "secret_key": l.secret(&a.SecretKey), "session_token": l.secret(&a.SessionToken),
	}, "region", "service", "access_key", "secret_key")
	return &a
}

func (l *loader) oauth2(v strict.Value) *PluginOAuth2 {
	var a PluginOAuth2
	v.NotEmpty("ca_file")
	v.Fields(strict.Fields{
		"token_url": func(v strict.Value) { v.String(&a.TokenURL, nil) },
		"client_id": l.secret(&a.ClientID), "client_secret": l.secret(&a.ClientSecret), "service_account": l.secret(&a.ServiceAccount),
		"endpoint_params": l.secrets(&a.EndpointParams), "ca_file": readAbsPath(l.name, &a.CAFile),
		"scopes": func(v strict.Value) {
			v.Items(maxEntries, func(i int, v strict.Value) {
				a.Scopes = append(a.Scopes, "")
				v.String(&a.Scopes[i], nil)
			})
		},
	})
	return &a
}

// checkServerName rejects a server that the queries of a plugin could not select.
func checkServerName(v strict.Value, plugin string, s PluginServer, earlier []PluginServer) {
	switch {
	case s.Name == "":
		if slices.ContainsFunc(earlier, func(e PluginServer) bool { return e.Name == "" && e.URL == s.URL }) {
			v.Refuse("repeats the url of an earlier server; give it a name")
		}
	case plugin == "plugins.analysis.webhook":
		v.Refuse("has a name, which only the prometheus and http-json providers support")
	case slices.ContainsFunc(earlier, func(e PluginServer) bool { return e.Name == s.Name }):
		v.Refuse("repeats the name of an earlier server")
	}
}
