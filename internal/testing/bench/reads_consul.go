package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// startCatalog starts a Consul agent with the same services and instances. Its key-value store
// has the file of each service. It returns the HTTP address.
func (b *readsBench) startCatalog() (address string, stop func(), err error) {
	var serf, server string
	for _, a := range []*string{&address, &serf, &server} {
		if *a, err = loopback.Free(); err != nil {
			return "", nil, err
		}
	}
	config, err := b.file("consul.hcl", fmt.Sprintf(`disable_update_check = true
log_level = "warn"
bind_addr = "127.0.0.1"
client_addr = "127.0.0.1"
connect { enabled = false }
ports { http = %s, serf_lan = %s, server = %s, serf_wan = -1, dns = -1, grpc = -1 }`, portOf(address), portOf(serf), portOf(server)))
	if err != nil {
		return "", nil, err
	}
	if _, stop, err = b.program("consul", "consul", "agent", "-dev", "-config-file", config); err != nil {
		return "", nil, err
	}
	var nodes []object
	for n := range instancesPerService {
		nodes = append(nodes, object{"Node": object{"Verb": "set", "Node": object{"Node": fmt.Sprint("node-", n), "Address": "127.1.0.1"}}})
	}
	if err := b.until("Consul", func() error { return consulTransaction(address, nodes) }); err != nil {
		return "", nil, err
	}
	const perTransaction = 10 // services; Consul allows 64 operations
	for first := 0; first < limits.Services; first += perTransaction {
		var operations []object
		for i := first; i < first+perTransaction; i++ {
			operations = append(operations, catalogEntry(i)...)
		}
		if err := consulTransaction(address, operations); err != nil {
			return "", nil, err
		}
	}
	return address, stop, nil
}

func catalogEntry(i int) []object {
	name := serviceName(i)
	operations := []object{{"KV": object{"Verb": "set", "Key": name, "Value": []byte(serviceDocument(i))}}}
	for n := range instancesPerService {
		instance := object{"ID": name, "Service": name, "Port": 9000, "Tags": []string{"v1"}}
		operations = append(operations, object{"Service": object{"Verb": "set", "Node": fmt.Sprint("node-", n), "Service": instance}})
	}
	return operations
}

type object = map[string]any

func consulTransaction(address string, operations []object) error {
	body, err := json.Marshal(operations)
	if err != nil {
		return err
	}
	request, err := http.NewRequest(http.MethodPut, "http://"+address+"/v1/txn", bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("a transaction in Consul failed with %s: %.500s", response.Status, text)
	}
	return err
}
