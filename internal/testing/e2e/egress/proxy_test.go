package egress

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// proxyEnv holds a proxyConfig as JSON. It makes the test binary run as an upstream proxy,
// which a test can kill.
const proxyEnv = "EGRESS_TEST_PROXY"

type proxyConfig struct {
	Address, CertFile, KeyFile string
	Protocol                   controlplanev1.Proxy_Protocol
	Password                   string
	Hosts                      map[string]string
}

func TestMain(m *testing.M) {
	if config := os.Getenv(proxyEnv); config == "" {
		m.Run()
	} else if err := serveProxy(config); err != nil {
		log.Fatal(err)
	}
}

// serveProxy runs a proxy until stdin is closed.
func serveProxy(config string) error {
	var c proxyConfig
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return err
	}
	cert, err := tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
	if err != nil {
		return err
	}
	server, err := proxytest.Listen(c.Address, proxytest.Options{
		Protocol: c.Protocol, Username: proxyUser, Password: c.Password, Hosts: c.Hosts, Certificate: &cert,
	})
	if err != nil {
		return err
	}
	defer server.Close()
	fmt.Println("listening")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// proxy is an upstream proxy. It has its own site, so a response shows which proxy was used.
type proxy struct {
	*systest.Process
	upstream, address string
	site              *site
}

func (p *pool) addProxy(upstream string) {
	n := len(p.proxies) + 1
	site, address := p.startSite(upstream, fmt.Sprint("203.0.113.", n)), p.Address()
	config, err := json.Marshal(proxyConfig{
		Address: address, CertFile: p.proxyCert.file, KeyFile: p.proxyCert.keyFile, Password: p.proxyPassword,
		Protocol: controlplanev1.Proxy_Protocol(controlplanev1.Proxy_Protocol_value["PROTOCOL_"+strings.ToUpper(upstream)]),
		Hosts:    map[string]string{checkHost + ":80": site.http, upstream + ".example:80": site.http, upstream + ".example:443": site.https},
	})
	systest.Must(p.t, err)
	self, err := os.Executable()
	systest.Must(p.t, err)
	process := p.Start(fmt.Sprint("proxy-", n), []string{proxyEnv + "=" + string(config)}, self)
	p.proxies = append(p.proxies, &proxy{process, upstream, address, site})
}

type certificate struct {
	tls.Certificate
	pem, file, keyFile string
}

// newCertificate writes a self-signed certificate for 127.0.0.1 and the sites to NAME.pem.
func (p *pool) newCertificate(name string) (c certificate) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	systest.Must(p.t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, upstream := range upstreams {
		template.DNSNames = append(template.DNSNames, upstream+".example")
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	systest.Must(p.t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	systest.Must(p.t, err)
	c.pem = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	c.file = p.Write(name+".pem", c.pem)
	c.keyFile = p.Write(name+".key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})))
	c.Certificate, err = tls.LoadX509KeyPair(c.file, c.keyFile)
	systest.Must(p.t, err)
	return c
}
