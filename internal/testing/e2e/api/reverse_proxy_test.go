//go:build linux

package api

import (
	"fmt"
	"testing"
)

const reverseProxyConfig = `daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  ssl_certificate front.pem; ssl_certificate_key front.key;
  upstream dodona { server HOST; }
  server { listen %s ssl http2; %s }
  server { listen %s ssl http2; listen %s ssl; location / {
    proxy_pass https://dodona; proxy_ssl_protocols TLSv1.3; proxy_http_version 1.1; proxy_set_header Host $host;
  } }
}`

func TestBehindNginx(t *testing.T) {
	s := newSandbox(t, "nginx", "openssl", "curl")
	s.StartMTLSHost()
	documented, noGRPC, noHTTP2 := s.Address(), s.Address(), s.Address()
	s.Write("nginx.conf", fmt.Sprintf(reverseProxyConfig, documented, s.CodeBlock("docs/operations/security.md", "nginx"), noGRPC, noHTTP2))
	s.Sh(`umask 077; dona token create ci --role admin >token; sed -i "s/HOST/$DONA_HTTP_LISTEN/" nginx.conf
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=front -addext subjectAltName=IP:127.0.0.1 -keyout front.key -out front.pem`)
	s.Background("nginx", "nginx -e stderr -p $PWD -c nginx.conf")
	const browser = `curl -s --cacert front.pem -H "Authorization: Bearer $(cat token)" --json {} -H 'Origin: https://%[1]s' https://%[1]s/dona.v1.Access/GetCaller || true`
	s.UntilPrinted("apitoken:", fmt.Sprintf(browser, documented))
	s.MustPrint(0, "$http_host", fmt.Sprintf(browser, noGRPC))

	const apply = "echo 'service: web' | dona apply -f - --api-token-file token --ca-file front.pem --host "
	s.MustPrint(0, "web: applied", apply+documented)
	s.MustPrint(1, "may have been applied", apply+noGRPC)
	s.MustPrint(1, "does not offer HTTP/2", apply+noHTTP2)
}
