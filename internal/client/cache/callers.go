package cache

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var callersFormat = messageFormat{kind: "callers", magic: "dona-callers-file 1\n"}

// callersFile contains a dot, so it cannot be the name of a service.
func callersFile(service string) string { return "callers." + service }

// SaveCallers stores the callers that a service admits. Unless the error is [ErrOutdated], a restart
// cannot admit a caller that the list rejects.
func (d *Dir) SaveCallers(list *donav1.CallerList) error {
	defer lock(d.Path)()
	old, err := d.LoadCallers(list.GetService())
	// Endpoints can share a directory, and one of them may have been sent an earlier primary.
	if old.GetTcp().GetPrimaries().GetEpoch() > list.GetTcp().GetPrimaries().GetEpoch() {
		list = proto.CloneOf(list)
		list.Tcp = old.Tcp
	}
	if err == nil && proto.Equal(old, list) {
		return nil
	}
	return d.saveMessage(callersFormat, callersFile(list.GetService()), list, func() bool { return err != nil || revokesCallers(old, list) })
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
