package client

import "testing"

func TestPodName(t *testing.T) {
	const podNetwork, hostNetwork = "# Kubernetes-managed hosts file.\n", "# Kubernetes-managed hosts file (host network).\n"
	for _, c := range []struct{ api, namespace, name, mounted, hosts, want string }{
		{"10.0.0.1", "shop", "web-1", "", hostNetwork, "shop/web-1"},
		{"10.0.0.1", "", "", "shop\n", podNetwork, "shop/machine"},
		{"10.0.0.1", "", "", "shop\n", hostNetwork, ""},
		{"10.0.0.1", "", "", "", podNetwork, ""},
		{"", "shop", "web-1", "", "", ""},
	} {
		env := map[string]string{"KUBERNETES_SERVICE_HOST": c.api, "POD_NAMESPACE": c.namespace, "POD_NAME": c.name}
		files := map[string]string{namespaceFile: c.mounted, "/etc/hosts": c.hosts}
		got := podName(func(key string) string { return env[key] }, func(name string) ([]byte, error) { return []byte(files[name]), nil }, "machine")
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
