package cache

import (
	"crypto/sha256"
	"fmt"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var ingressFormat = messageFormat{kind: "ingress", magic: "dona-ingress-file 1\n"}

// ingressFile contains a dot, so it cannot be the name of a service.
func ingressFile(scope string) string {
	return fmt.Sprintf("ingress.%.8x", sha256.Sum256([]byte(scope)))
}

// SaveIngress stores the ingress rules that are visible in a scope.
func (d *Dir) SaveIngress(scope string, rules []*donav1.Ingress) error {
	return d.saveMessage(ingressFormat, ingressFile(scope), &donav1.IngressRules{Rules: rules}, func() bool {
		old, err := d.LoadIngress(scope)
		return err != nil || revokesIngress(old, rules)
	})
}

// LoadIngress returns the rules that SaveIngress stored, or fs.ErrNotExist.
func (d *Dir) LoadIngress(scope string) ([]*donav1.Ingress, error) {
	var list donav1.IngressRules
	if err := d.loadMessage(ingressFormat, ingressFile(scope), &list); err != nil {
		return nil, err
	}
	return list.GetRules(), nil
}
