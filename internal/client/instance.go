package client

import (
	"cmp"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
)

const (
	namespaceFile = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"
	maxMachine    = 128 // limit of CallAccount.machine
)

func machineName() string {
	name, _ := os.Hostname()
	return strings.ToValidUTF8(name[:min(len(name), maxMachine)], "")
}

// OwnPod returns what is known of the Kubernetes pod in which this process runs. Either may be empty.
func OwnPod(getenv func(string) string) (namespace, name string) {
	return findPod(getenv, os.ReadFile, machineName())
}

// podName returns NAMESPACE/NAME inside Kubernetes, and otherwise "".
func podName(getenv func(string) string, readFile func(string) ([]byte, error), machine string) string {
	namespace, name := findPod(getenv, readFile, machine)
	if namespace == "" || name == "" {
		return ""
	}
	return namespace + "/" + name
}

func findPod(getenv func(string) string, readFile func(string) ([]byte, error), machine string) (namespace, name string) {
	if getenv("KUBERNETES_SERVICE_HOST") == "" {
		return "", ""
	}
	mounted, _ := readFile(namespaceFile)
	namespace = cmp.Or(getenv("POD_NAMESPACE"), strings.TrimSpace(string(mounted)))
	name = getenv("POD_NAME")
	// A pod on the host network has its node's name, and another header in this file.
	if hosts, _ := readFile("/etc/hosts"); name == "" && strings.HasPrefix(string(hosts), "# Kubernetes-managed hosts file.\n") {
		name = machine
	}
	return namespace, name
}

// noteListener makes the client's first address its listener ID. The next client on that address
// then proves to the hosts that this one has ended.
func (c *Client) noteListener(address net.Addr) {
	if _, isTCP := address.(*net.TCPAddr); isTCP {
		c.listening.Do(func() { c.listener.Set(address) })
	}
}

// noteRegistered is noteListener for an endpoint's address, if that is an IP address of this machine.
func (c *Client) noteRegistered(address string) {
	at, err := netip.ParseAddrPort(address)
	if err == nil && IsOwnAddress(at.Addr()) {
		c.noteListener(net.TCPAddrFromAddrPort(at))
	}
}

// IsOwnAddress reports whether this machine has an IP address.
func IsOwnAddress(ip netip.Addr) bool {
	if ip.IsLoopback() {
		return true
	}
	own, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		network, isIP := a.(*net.IPNet)
		return isIP && network.IP.Equal(ip.AsSlice())
	})
}
