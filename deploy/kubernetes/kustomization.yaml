# Three brokers in a closed network. docs/operations/deployment.md explains the Secret that they need.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: enroute
resources: [namespace.yaml, services.yaml, statefulset.yaml, policies.yaml]
images:
  # Set newName to the image in your registry.
  - name: localhost/enroute
    newName: localhost/enroute
    newTag: latest
