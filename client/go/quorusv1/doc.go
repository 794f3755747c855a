// Package quorusv1 has the messages and gRPC stubs of the Quorus API.
// scripts/go.sh generates them from the .proto files.
//
// A quorus.Client is a connection for these stubs, with failover between nodes.
package quorusv1
