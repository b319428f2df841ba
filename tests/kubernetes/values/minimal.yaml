# All off that can be.
replicas: 1
crds: {enabled: false}
userRoles: {enabled: false}
podDisruptionBudget: {enabled: false}
resources: {}
test: {enabled: false}
