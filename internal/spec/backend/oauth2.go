package backend

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
	"golang.org/x/oauth2/jwt"
)

// OAuth2 obtains access tokens with client credentials or a Google service account.
type OAuth2 struct {
	TokenURL, CAFile       string
	ClientID, ClientSecret string
	ServiceAccount         string // the contents of a JSON key file
	Scopes                 []string
	EndpointParams         map[string]string
}

type grant interface {
	TokenSource(context.Context) oauth2.TokenSource
}

func (o *OAuth2) grant() (g grant, tokenURL string, err error) {
	if o.ServiceAccount == "" {
		if o.TokenURL == "" || o.ClientID == "" || o.ClientSecret == "" {
			return nil, "", errors.New("set token_url, client_id and client_secret, or service_account")
		}
		params := url.Values{}
		for name, value := range o.EndpointParams {
			params.Set(name, value)
		}
		return &clientcredentials.Config{
			TokenURL: o.TokenURL, ClientID: o.ClientID, ClientSecret: o.ClientSecret, Scopes: o.Scopes, EndpointParams: params,
		}, o.TokenURL, nil
	}
	// Package oauth2/google also reads these files, but links a metadata service client.
	var key struct {
		Email    string `json:"client_email"`
		ID       string `json:"private_key_id"`
		PEM      string `json:"private_key"`
		TokenURL string `json:"token_uri"`
	}
	switch {
	case o.ClientID+o.ClientSecret != "" || len(o.EndpointParams) > 0 || len(o.Scopes) == 0:
		return nil, "", errors.New("service_account requires scopes, and excludes client_id, client_secret and endpoint_params")
	case json.Unmarshal([]byte(o.ServiceAccount), &key) != nil || key.Email == "" || key.PEM == "":
		return nil, "", errors.New("service_account must be {file: PATH} or {env: NAME} of a JSON key with client_email and private_key")
	}
	tokenURL = cmp.Or(o.TokenURL, key.TokenURL)
	return &jwt.Config{Email: key.Email, PrivateKeyID: key.ID, PrivateKey: []byte(key.PEM), Scopes: o.Scopes, TokenURL: tokenURL}, tokenURL, nil
}

// transport adds an access token to each request, and reuses it until it expires or the
// server rejects it. Unlike oauth2.Transport, it applies the request's deadline to the
// token request, so a token endpoint that hangs cannot block later queries.
func (o *OAuth2) transport(next http.RoundTripper) (http.RoundTripper, error) {
	grant, tokenURL, err := o.grant()
	if err != nil {
		return nil, fmt.Errorf("oauth2: %w", err)
	}
	endpoint, err := Server{URL: tokenURL, CAFile: o.CAFile}.Transport()
	if err != nil {
		return nil, fmt.Errorf("oauth2: token endpoint: %w", err)
	}
	var cached atomic.Pointer[oauth2.Token]
	return roundTripFunc(func(req *http.Request) (*http.Response, error) {
		token := cached.Load()
		if !token.Valid() {
			var err error
			if token, err = newToken(req.Context(), grant, endpoint); err != nil {
				return nil, err
			}
			cached.Store(token)
		}
		req = req.Clone(req.Context())
		token.SetAuthHeader(req)
		resp, err := next.RoundTrip(req)
		// Some servers return 403 for an expired token, and a token need not state its expiry.
		if err == nil && (resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden && token.Expiry.IsZero()) {
			cached.CompareAndSwap(token, nil)
		}
		return resp, err
	}), nil
}

func newToken(ctx context.Context, g grant, endpoint http.RoundTripper) (*oauth2.Token, error) {
	client := &http.Client{
		// Package jwt does not pass the context on.
		Transport:     roundTripFunc(func(r *http.Request) (*http.Response, error) { return endpoint.RoundTrip(r.WithContext(ctx)) }),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	token, err := g.TokenSource(context.WithValue(ctx, oauth2.HTTPClient, client)).Token()
	if err != nil {
		return nil, fmt.Errorf("cannot get an OAuth2 token: %w", err)
	}
	return token, nil
}
