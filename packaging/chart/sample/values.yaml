# The values of config/kubernetes-etcd.yaml. scripts/dev/render-kubernetes-sample writes that file.
racks:
  enabled: false
separateNodes: false
# The files of scripts/issue-certificate.
tls:
  secretName: thalweg-certificates
  files: {key: identity.pem, certificate: identity.pem, authority: ca.pem, listenerAuthorities: trusted.pem}
logins:
  method: certificate
  acls: false
