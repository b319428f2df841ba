# Prices for `kubectl ringkv cost --prices examples/prices.yaml`, in any currency. These values only
# illustrate the format. Replace them with your own rates, or with those of the service that you
# want to compare with.
standard:
  millionReadUnits: 0.125 # on-demand
  millionWriteUnits: 0.625
  readUnitHour: 0.00013 # provisioned
  writeUnitHour: 0.00065
  gibMonth: 0.25
infrequentAccess:
  millionReadUnits: 0.155
  millionWriteUnits: 0.78
  readUnitHour: 0.00016
  writeUnitHour: 0.00081
  gibMonth: 0.1
