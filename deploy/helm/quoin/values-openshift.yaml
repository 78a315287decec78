# The DaemonSets and shares may use the SCC `privileged`. OpenShift chooses the user and the group of all other pods.
openshift:
  enabled: true
