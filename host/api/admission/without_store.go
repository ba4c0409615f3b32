package admission

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionv1alpha "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var errWaitingForStore = rpcstatus.Error(codes.Unavailable, protocol.StoreUnavailable,
	"this host is waiting for its store (see its log or status); try another host or retry later")

// worksWithoutStore lists the methods that a host serves while it waits for its store. All
// others are rejected, because the components behind their handlers do not exist yet.
var worksWithoutStore = map[string]bool{
	// Diagnosis. The console starts with GetCaller.
	donav1.Access_GetCaller_FullMethodName:         true,
	donav1.HostAdmin_GetHost_FullMethodName:        true,
	donav1.HostAdmin_ListPlugins_FullMethodName:    true,
	donav1.HostAdmin_TailPluginLogs_FullMethodName: true,
	donav1.HostAdmin_CheckStore_FullMethodName:     true,

	// Recovery. A release can follow an adoption before the host has stopped waiting.
	donav1.HostAdmin_BackupStore_FullMethodName:  true,
	donav1.HostAdmin_AdoptStore_FullMethodName:   true,
	donav1.HostAdmin_ReleaseStore_FullMethodName: true,

	grpc_health_v1.Health_Check_FullMethodName: true,
	grpc_health_v1.Health_Watch_FullMethodName: true,
	grpc_health_v1.Health_List_FullMethodName:  true,

	reflectionv1.ServerReflection_ServerReflectionInfo_FullMethodName:      true,
	reflectionv1alpha.ServerReflection_ServerReflectionInfo_FullMethodName: true,
}
