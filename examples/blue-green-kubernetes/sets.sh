#!/bin/sh
# Changes the two sets of the catalog, blue and green, with kubectl. A repeated command does no harm.
#
#   sets.sh NAMESPACE install IMAGE               version 1 as the blue set, with some prices
#   sets.sh NAMESPACE active                      prints the set that has all traffic
#   sets.sh NAMESPACE create SET IMAGE VERSION    one pod with an empty volume, and without traffic
#   sets.sh NAMESPACE shift OLD NEW PERCENT       gives NEW this share of the traffic
#   sets.sh NAMESPACE delete SET                  also deletes its volume
set -eu
namespace=$1 verb=$2
shift 2
pods=4

kube() { kubectl --namespace "$namespace" "$@"; }

scale() { # scale SET PODS: waits until they are ready
    kube scale "deployment/catalog-$1" --replicas "$2"
    kube rollout status "deployment/catalog-$1" --timeout 3m
}

route() { # route SELECTOR: chooses the pods of the Service that clients call
    kube apply --filename - <<END
apiVersion: v1
kind: Service
metadata: {name: catalog}
spec: {selector: {$1}, ports: [{port: 80, targetPort: 8080}]}
END
}

create() { # create SET IMAGE VERSION
    labels="{app: catalog, set: $1}"
    kube create configmap "catalog-$1" --from-file "api=$(dirname "$0")/catalog.sh" --dry-run=client --output yaml | kube apply --filename -
    kube apply --filename - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: catalog-$1}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: catalog-$1}
spec: {selector: $labels, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: catalog-$1}
spec:
  selector: {matchLabels: $labels}
  template:
    metadata: {labels: $labels}
    spec:
      # The pods of a set share a volume, so they need the same machine.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: $labels}}]
      # httpd ignores SIGTERM. So a pod answers this long after it has left the Service.
      terminationGracePeriodSeconds: 10
      containers:
        - name: catalog
          image: "$2"
          command: [httpd, -f, -p, "8080", -h, /www]
          env: [{name: SET, value: $1}, {name: VERSION, value: "$3"}]
          startupProbe: {httpGet: {path: /cgi-bin/api/health, port: 8080}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 60}
          volumeMounts: [{name: program, mountPath: /www/cgi-bin}, {name: data, mountPath: /data}]
      volumes:
        - {name: program, configMap: {name: catalog-$1, defaultMode: 0555}}
        - {name: data, persistentVolumeClaim: {claimName: catalog-$1}}
END
    kube rollout status "deployment/catalog-$1" --timeout 3m
}

case $verb in
install)
    create blue "$1" 1
    kube exec deployment/catalog-blue -- sh -c 'printf "%s\n" cocoa,12.00 coffee,19.99 tea,4.35 >/data/rows.csv'
    scale blue $pods
    route "app: catalog, set: blue"
    ;;
active)
    active=$(kube get service/catalog --output 'jsonpath={.spec.selector.set}')
    [ -n "$active" ] || { echo "both sets have traffic: finish or compensate the last update first" >&2 && exit 1; }
    printf %s "$active"
    ;;
create) create "$@" ;;
shift)
    case $3 in
    0)
        route "app: catalog, set: $1"
        scale "$1" $pods
        ;;
    100)
        scale "$2" $pods
        route "app: catalog, set: $2"
        ;;
    *)
        # A Service spreads connections evenly over its pods.
        scale "$2" $((pods * $3 / 100))
        route "app: catalog"
        scale "$1" $((pods - pods * $3 / 100))
        ;;
    esac
    ;;
delete) kube delete --ignore-not-found --timeout 3m deployment,service,configmap,persistentvolumeclaim "catalog-$1" ;;
*) echo "there is no command $verb" >&2 && exit 2 ;;
esac
