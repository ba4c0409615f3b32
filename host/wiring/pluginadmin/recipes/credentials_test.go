package recipes

import (
	"crypto"
	"crypto/hmac"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

var sigV4Header = regexp.MustCompile(`^AWS4-HMAC-SHA256 Credential=([^/]+)/([^,]+), SignedHeaders=([^,]+), Signature=(\w+)$`)

// validSigV4 verifies a request as received, without the signing library. The path and the
// query must already be in their canonical encoding.
func validSigV4(r *http.Request, body, accessKey, secretKey, region, service string) bool {
	m, date := sigV4Header.FindStringSubmatch(r.Header.Get("Authorization")), r.Header.Get("X-Amz-Date")
	scope := fmt.Sprintf("%.8s/%s/%s/aws4_request", date, region, service)
	if m == nil || m[1] != accessKey || m[2] != scope {
		return false
	}
	headers := map[string]string{"host": r.Host}
	for name, values := range r.Header {
		if name = strings.ToLower(name); strings.HasPrefix(name, "x-amz-") || name == "content-type" {
			headers[name] = strings.Join(values, ",")
		}
	}
	query := strings.Split(r.URL.RawQuery, "&")
	slices.Sort(query)
	canonical := r.Method + "\n" + r.URL.EscapedPath() + "\n" + strings.Join(query, "&") + "\n"
	signed := strings.Split(m[3], ";")
	for _, name := range signed {
		canonical += name + ":" + headers[name] + "\n"
	}
	canonical += fmt.Sprintf("\n%s\n%x", m[3], sha256.Sum256([]byte(body)))
	key := []byte("AWS4" + secretKey)
	for _, part := range append(strings.Split(scope, "/"), fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", date, scope, sha256.Sum256([]byte(canonical)))) {
		mac := hmac.New(sha256.New, key)
		_, _ = mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	return len(signed) == len(headers) && slices.IsSorted(signed) && fmt.Sprintf("%x", key) == m[4]
}

// The vectors are get-vanilla and get-vanilla-query-order-key-case of AWS's test suite.
func TestSigV4VerifierAgainstAWSVectors(t *testing.T) {
	for path, signature := range map[string]string{
		"/":                             "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31",
		"/?Param2=value2&Param1=value1": "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
	} {
		r := httptest.NewRequest(http.MethodGet, "https://example.amazonaws.com"+path, nil) // never sent
		r.Header.Set("X-Amz-Date", "20150830T123600Z")
		r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, SignedHeaders=host;x-amz-date, Signature="+signature)
		for body, want := range map[string]bool{"": true, "altered": false} {
			if validSigV4(r, body, "AKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", "us-east-1", "service") != want {
				t.Errorf("%s with body %q: want %v", path, body, want)
			}
		}
	}
}

// validTokenRequest accepts the client credentials of the OAuth2 recipe, or a JWT that is
// signed with the service account's key.
func validTokenRequest(r *http.Request, key *rsa.PublicKey) bool {
	if r.PostFormValue("grant_type") == "client_credentials" {
		id, password, _ := r.BasicAuth()
		return id == "dona" && password == secret("client-secret") && r.PostFormValue("scope") == "metrics.read" && r.PostFormValue("audience") == "metrics"
	}
	parts := strings.Split(r.PostFormValue("assertion"), ".")
	if r.PostFormValue("grant_type") != "urn:ietf:params:oauth:grant-type:jwt-bearer" || len(parts) != 3 {
		return false
	}
	payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
	signature, _ := base64.RawURLEncoding.DecodeString(parts[2])
	hash := sha256.Sum256([]byte(parts[0] + "." + parts[1]))
	var claims struct {
		Iss, Scope, Aud string
		Exp             int64
	}
	return rsa.VerifyPKCS1v15(key, crypto.SHA256, hash[:], signature) == nil && json.Unmarshal(payload, &claims) == nil &&
		claims.Iss == "dona@example.com" && claims.Scope == "https://www.googleapis.com/auth/monitoring.read" &&
		claims.Aud == "http://"+r.Host+r.URL.Path && claims.Exp > time.Now().Unix()
}
