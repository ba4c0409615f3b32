package cache

import (
	"fmt"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var callersFormat = messageFormat{kind: "callers", magic: "dona-callers-file 1\n"}

// callersFile contains a dot, so it cannot be the name of a service.
func callersFile(service string) string { return "callers." + service }

// SaveCallers stores the callers that a service admits.
func (d *Dir) SaveCallers(list *donav1.CallerList) error {
	return d.saveMessage(callersFormat, callersFile(list.GetService()), list)
}

// LoadCallers returns the list that SaveCallers stored, or fs.ErrNotExist.
func (d *Dir) LoadCallers(service string) (*donav1.CallerList, error) {
	list := &donav1.CallerList{}
	if err := d.loadMessage(callersFormat, callersFile(service), list); err != nil {
		return nil, err
	}
	if list.GetService() != service {
		return nil, fmt.Errorf("the callers file of %s belongs to service %.80q", service, list.GetService())
	}
	return list, nil
}
