package host

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/host/wiring/hostidentity"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// addressFile, in the data directory, lets tools on this machine find a host whose ports
// the system chose.
const addressFile = "host.json"

func (h *Host) listen() (err error) {
	if h.grpcListener, err = net.Listen("tcp", h.config.GRPCListen); err != nil {
		return fmt.Errorf("grpc.listen: %w; choose another address with --grpc-listen", err)
	}
	if h.httpListener, err = net.Listen("tcp", h.config.HTTPListen); err != nil {
		_ = h.grpcListener.Close()
		return fmt.Errorf("http.listen: %w; choose another address with --http-listen", err)
	}
	return nil
}

// advertisedAddress is where other hosts reach this one.
func (h *Host) advertisedAddress() string {
	if h.config.GRPCAdvertise != "" {
		return h.config.GRPCAdvertise
	}
	if listen, ok := h.grpcListener.Addr().(*net.TCPAddr); ok && listen.IP.IsUnspecified() {
		addrs, _ := net.InterfaceAddrs()
		for _, addr := range addrs {
			if network, ok := addr.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
				return (&net.TCPAddr{IP: network.IP, Port: listen.Port}).String()
			}
		}
	}
	return h.grpcListener.Addr().String()
}

// writeAddressFile records the addresses and the process ID. bootstrap may be nil.
func (h *Host) writeAddressFile(bootstrap *hostidentity.Bootstrap) error {
	content := map[string]any{
		"grpc": h.grpcListener.Addr().String(), "http": h.httpListener.Addr().String(), "pid": os.Getpid(),
	}
	for name, address := range h.http.AuxAddrs() {
		content[name] = address
	}
	if bootstrap != nil {
		content["bootstrap"] = bootstrap.Listener.Addr().String()
	}
	text, err := json.Marshal(content)
	if err != nil {
		return err
	}
	err = datadir.WriteFile(filepath.Join(h.config.DataDir, addressFile), append(text, '\n'))
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) { // the store's reserve lets the host run
		h.log.Warn("cannot write host.json", "error", err)
		return nil
	}
	return err
}

func (h *Host) removeAddressFile() { _ = os.Remove(filepath.Join(h.config.DataDir, addressFile)) }

// runningAddress returns the gRPC address of the host that runs on dataDir, or "".
func runningAddress(dataDir string) string {
	var content struct{ GRPC string }
	text, err := textfile.ReadRaw(filepath.Join(dataDir, addressFile))
	if err != nil || json.Unmarshal(text, &content) != nil {
		return ""
	}
	address := content.GRPC
	if ip, port, _ := net.SplitHostPort(address); net.ParseIP(ip).IsUnspecified() {
		address = net.JoinHostPort("127.0.0.1", port)
	}
	conn, err := net.DialTimeout("tcp", address, 5*time.Second) // a killed host leaves the file behind
	if err != nil {
		return ""
	}
	_ = conn.Close()
	return address
}

// dupListener duplicates a TCP listener. Closing either one leaves the other open.
func dupListener(l net.Listener) (net.Listener, error) {
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return nil, fmt.Errorf("%T is not a TCP listener", l)
	}
	file, err := tcp.File()
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	return net.FileListener(file)
}
