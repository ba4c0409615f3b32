package runner

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// networkSwitch, with the value "all", applies the CA and the proxy to the libraries that ignore
// the usual variables. It is off by default, because it can break a working plugin: Node.js then
// proxies requests that were direct, and requests prefers its variable to a Session's verify.
const networkSwitch = "PLUGIN_NETWORK"

// systemRoots are the files in which systems keep the public CAs. crypto/x509 does not export them.
var systemRoots = []string{
	"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem",
}

// NetworkEnvironment returns a plugin's CA and proxy variables: those in own, and
// otherwise this process's.
func NetworkEnvironment(own map[string]string) map[string]string {
	env := map[string]string{}
	for _, upper := range []string{"SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"} {
		names := []string{upper, strings.ToLower(upper)}
		overridden := slices.ContainsFunc(names, func(name string) bool { _, ok := own[name]; return ok })
		for _, name := range names {
			value := os.Getenv(name)
			if overridden {
				value = own[name]
			} else if strings.HasPrefix(name, "SSL_") {
				value = absolute(value) // the plugin has another working directory
			}
			if value != "" {
				env[name] = value
			}
		}
	}
	return env
}

func absolute(list string) string {
	paths := filepath.SplitList(list)
	for i, path := range paths {
		if abs, err := filepath.Abs(path); err == nil && path != "" {
			paths[i] = abs
		}
	}
	return strings.Join(paths, string(filepath.ListSeparator))
}

// runtimeNetwork adds the variables that Node.js and Python's requests read to NetworkEnvironment.
// The caller applies own afterwards, so an explicit value wins.
func runtimeNetwork(private string, own map[string]string) map[string]string {
	env := NetworkEnvironment(own)
	ca := readCertificates(env["SSL_CERT_FILE"])
	if ca != nil { // Node.js warns on stderr about a file that it cannot load
		env["NODE_EXTRA_CA_CERTS"] = env["SSL_CERT_FILE"]
	}
	mode, explicit := own[networkSwitch]
	if !explicit {
		mode = os.Getenv(networkSwitch)
	}
	if mode != "all" {
		return env
	}
	env[networkSwitch] = mode // the exec built-ins apply it to their scripts
	hasBundle := cmp.Or(own["REQUESTS_CA_BUNDLE"], own["CURL_CA_BUNDLE"]) != ""
	if ca != nil && !hasBundle {
		env["REQUESTS_CA_BUNDLE"] = withSystemRoots(private, env["SSL_CERT_FILE"], ca)
	}
	if cmp.Or(env["HTTP_PROXY"], env["http_proxy"], env["HTTPS_PROXY"], env["https_proxy"]) != "" {
		env["NODE_USE_ENV_PROXY"] = "1"
		bypassLoopback(env, own)
	}
	return env
}

// readCertificates returns the content of a PEM file of certificates, or nil if path is not one.
func readCertificates(path string) []byte {
	if !filepath.IsAbs(path) {
		return nil
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	data, err := os.ReadFile(path)
	if err != nil || !bytes.Contains(data, []byte("-----BEGIN CERTIFICATE-----")) {
		return nil
	}
	return data
}

// withSystemRoots writes a CA and the public ones to a file in dir, because requests trusts only
// its bundle. If that is not possible, it returns the CA's own path.
func withSystemRoots(dir, caPath string, ca []byte) string {
	for _, path := range systemRoots {
		if roots := readCertificates(path); roots != nil {
			bundle := filepath.Join(dir, ".dona-ca.pem")
			if os.WriteFile(bundle, slices.Concat(ca, []byte("\n"), roots), 0o600) == nil {
				return bundle
			}
		}
	}
	return caPath
}

// bypassLoopback keeps loopback requests direct in every language, as Go does by itself. It leaves
// a plugin's own list unchanged, and omits ::1, which older versions of httpx cannot parse.
func bypassLoopback(env, own map[string]string) {
	_, upper := own["NO_PROXY"]
	_, lower := own["no_proxy"]
	if upper || lower {
		return
	}
	inherited := cmp.Or(env["NO_PROXY"], env["no_proxy"])
	for _, name := range []string{"NO_PROXY", "no_proxy"} {
		list := cmp.Or(env[name], inherited)
		for _, host := range []string{"localhost", "127.0.0.1"} {
			if list != "*" && !slices.Contains(strings.Split(list, ","), host) {
				list = strings.TrimPrefix(list+","+host, ",")
			}
		}
		env[name] = list
	}
}
