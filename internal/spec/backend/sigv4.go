package backend

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"
	v4 "github.com/aws/smithy-go/aws-http-auth/v4"
)

// SigV4 signs requests with AWS Signature Version 4. It uses only these credentials.
type SigV4 struct {
	Region, Service                    string
	AccessKey, SecretKey, SessionToken string
}

// signedHeaders selects the headers that AWS requires in a signature.
type signedHeaders struct{}

func (signedHeaders) IsSigned(name string) bool {
	return name == "host" || name == "content-type" || strings.HasPrefix(name, "x-amz-")
}

func (s *SigV4) transport(next http.RoundTripper) (http.RoundTripper, error) {
	switch {
	case s.Region == "" || s.Service == "" || s.AccessKey == "" || s.SecretKey == "":
		return nil, errors.New("sigv4: region, service, access_key and secret_key are required")
	case strings.ContainsAny(s.Region+s.Service+s.AccessKey+s.SecretKey+s.SessionToken, " \t\r\n"):
		return nil, errors.New("sigv4: region, service, access_key, secret_key and session_token must not contain spaces or line breaks")
	}
	signer := sigv4.New(func(o *v4.SignerOptions) { o.HeaderRules = signedHeaders{} })
	keys := credentials.Credentials{AccessKeyID: s.AccessKey, SecretAccessKey: s.SecretKey, SessionToken: s.SessionToken}
	return roundTripFunc(func(req *http.Request) (_ *http.Response, err error) {
		req = req.Clone(req.Context())
		var body []byte
		if req.Body != nil && req.Body != http.NoBody {
			body, err = io.ReadAll(req.Body)
			if err = errors.Join(err, req.Body.Close()); err != nil {
				return nil, err
			}
			req.Body = io.NopCloser(bytes.NewReader(body))
		}
		req.URL.RawQuery = strings.ReplaceAll(req.URL.RawQuery, "+", "%20") // as in the signature
		hash := sha256.Sum256(body)
		in := &sigv4.SignRequestInput{Request: req, PayloadHash: hash[:], Credentials: keys, Service: s.Service, Region: s.Region}
		if err := signer.SignRequest(in); err != nil {
			return nil, fmt.Errorf("sigv4: %w", err)
		}
		return next.RoundTrip(req)
	}), nil
}
