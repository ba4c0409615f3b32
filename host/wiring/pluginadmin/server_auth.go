package pluginadmin

import (
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/spec/backend"
	"github.com/dodona-project/dodona/plugins"
)

func (r *secretResolver) sigV4(key string, c *config.PluginSigV4) *backend.SigV4 {
	if c == nil {
		return nil
	}
	return &backend.SigV4{
		Region: c.Region, Service: c.Service, AccessKey: r.one(key+".access_key", c.AccessKey),
		SecretKey: r.one(key+".secret_key", c.SecretKey), SessionToken: r.one(key+".session_token", c.SessionToken),
	}
}

func (r *secretResolver) oauth2(key string, c *config.PluginOAuth2, out *plugins.PluginConfig) *backend.OAuth2 {
	if c == nil {
		return nil
	}
	out.ReadPaths = append(out.ReadPaths, c.CAFile)
	return &backend.OAuth2{
		TokenURL: c.TokenURL, CAFile: c.CAFile, Scopes: c.Scopes, EndpointParams: r.all(key+".endpoint_params", c.EndpointParams),
		ClientID: r.one(key+".client_id", c.ClientID), ClientSecret: r.one(key+".client_secret", c.ClientSecret),
		ServiceAccount: r.one(key+".service_account", c.ServiceAccount),
	}
}
